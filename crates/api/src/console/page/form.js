// An action that needs values: a dialog that has the cluster try them as soon as they are complete.

import { ask, change, LONG_MS } from "./api.js";
import { dialog, heading, lacking, may, same } from "./dialog.js";
import { fill, h, note, refusal } from "./dom.js";
import { field, labelled, read } from "./fields.js";
import { followJob } from "./jobs.js";

const PAUSE_MS = 350;

/**
 * @typedef {Record<string, string>} Values
 * @typedef {{method?: string, path: string, body?: object | string, command: string}} Request
 * @typedef {object} Form
 * @property {string} label of its buttons
 * @property {string} title
 * @property {string} [about]
 * @property {string} [right] default: administrator
 * @property {boolean} [danger]
 * @property {boolean} [job] it orders a job, which is too slow to be tried while one types
 * @property {Field[]} fields
 * @property {(values: Values) => Request} request may throw an Error that says what is wrong
 * @property {(answer: any) => any} [tried] what to show after a try
 * @property {(answer: any) => any} [done] and after the change
 */

/** A property as `field` takes it.
 * @typedef {object} Field
 * @property {string} name
 * @property {string} [label]
 * @property {string} [doc]
 * @property {any} value its kind
 * @property {boolean} required
 * @property {string} [now] the present value
 * @property {(values: Values) => any} [when] shows the field
 * @property {boolean} [rare] folds the field
 */

/** @type {(name: string, label: string, doc?: string, more?: object) => Field} */
export const needed = (name, label, doc, more) => ({
  name,
  label,
  doc,
  value: "text",
  required: true,
  ...more,
});
/** @type {typeof needed} */
export const optional = (name, label, doc, more) => needed(name, label, doc, { required: false, ...more });
/** @type {(name: string, label: string, choice: string[], more?: object) => Field} */
export const oneOf = (name, label, choice, more) => needed(name, label, "", { value: { choice }, ...more });

/** @param {string} path */
const dryRun = (path) => `${path}${path.includes("?") ? "&" : "?"}dry_run=true`;

/** The button that opens a form.
 * @param {Form} form */
export const opener = (screen, form) =>
  h(
    "button",
    { type: "button", "data-key": form.title, title: form.title, onclick: () => open(screen, form) },
    form.label,
  );

/** @param {Form} form */
export function open(screen, form) {
  const allowed = may(screen, form.right ?? "administrator");
  const all = form.fields.map((property) => {
    const input = field(property, property);
    return { ...property, input, row: labelled(property, input) };
  });
  const rows = (rare) =>
    h(
      "div",
      { className: "fields" },
      all.filter((f) => Boolean(f.rare) === rare).map((f) => f.row),
    );
  const said = h("div", { className: "stack", "aria-live": "polite" });
  const go = h("button", { type: "button", className: form.danger ? "danger" : "main" }, form.label);
  const plan = h("button", { type: "button", hidden: !form.job, "data-key": "plan" }, "Show the plan");
  const close = h("button", { type: "button", "data-key": "close", onclick: () => box.close() }, "Cancel");
  const inputs = h(
    "fieldset",
    { className: "stack", oninput: typed },
    rows(false),
    all.some((f) => f.rare) && h("details", {}, h("summary", {}, "More settings"), rows(true)),
  );
  const enable = (yes) => (go.disabled = plan.disabled = !yes);
  let timer;
  let asked = 0;

  /** The values of the fields that apply, or nothing while a required one is empty. */
  function values() {
    const of = (fields) => Object.fromEntries(fields.map((f) => [f.name, read(f.input).trim()]));
    const now = of(all);
    for (const f of all) f.row.hidden = Boolean(f.when && !f.when(now));
    const shown = all.filter((f) => !f.row.hidden);
    return shown.every((f) => !f.required || now[f.name]) ? of(shown) : undefined;
  }

  async function check(mine) {
    try {
      const { method = "POST", path, body, command } = form.request(values());
      const tries = allowed && !form.job;
      const answer = tries && (await ask(method, dryRun(path), body, { patience_ms: LONG_MS }));
      if (mine !== asked) return;
      const verdict = tries ? [note("info", "The cluster accepts this.", form.tried?.(answer))] : [];
      fill(said, [...verdict, ...same(command)]);
      enable(allowed);
    } catch (problem) {
      if (mine === asked) fill(said, [refusal(problem)]);
    }
  }

  function typed() {
    const mine = ++asked;
    enable(false);
    clearTimeout(timer);
    if (values()) timer = setTimeout(() => check(mine), PAUSE_MS);
    else fill(said, []);
  }

  async function carryOut(dry) {
    const { method = "POST", path, body } = form.request(values());
    enable(false);
    inputs.disabled = true;
    close.textContent = "Close";
    fill(said, [note("busy", "Under way …")]);
    let made = false;
    try {
      const answer = await change(method, dry ? dryRun(path) : path, body);
      if (!form.job) fill(said, [note("info", "Done.", await form.done?.(answer))]);
      made = (!form.job || (await followJob(answer, said))) && !dry;
    } catch (problem) {
      fill(said, [refusal(problem)]);
    }
    if (made) go.hidden = plan.hidden = inputs.hidden = true;
    inputs.disabled = false;
    enable(!made);
    close.focus();
  }

  go.onclick = () => carryOut(false);
  plan.onclick = () => carryOut(true);
  const box = dialog(
    heading(form),
    form.about && h("p", { className: "soft text" }, form.about),
    !allowed &&
      note("warning", lacking(screen, form.right ?? "administrator"), "You can fill this in and copy the command."),
    inputs,
    said,
    h("div", { className: "row end" }, close, plan, go),
  );
  // Neither Enter nor a click beside it may throw away what was typed.
  box.onsubmit = (event) => event.preventDefault();
  box.onclick = null;
  typed();
}
