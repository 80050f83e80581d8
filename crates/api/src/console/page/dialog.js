// What an action asks before it is done: what would follow, and the command that does the same.

import { change } from "./api.js";
import { command, fill, h, note, quoted, refusal, words } from "./dom.js";

export const RIGHTS = ["viewer", "operator", "administrator"];

export const may = (screen, right) => RIGHTS.indexOf(screen.right) >= RIGHTS.indexOf(right);
export const lacking = (screen, right) => `You have the right ${screen.right}; this needs ${right}.`;

/** The button of an action. Who may not is told why. */
export function offer(screen, action) {
  const allowed = may(screen, action.right);
  return h(
    "button",
    {
      type: "button",
      "data-key": action.command,
      "aria-disabled": allowed ? undefined : "true",
      "aria-label": `${action.label}, ${action.about}`,
      title: allowed ? undefined : lacking(screen, action.right),
      onclick: () => (allowed ? confirm(screen, action) : explain(screen, action)),
    },
    action.label,
  );
}

export function dialog(...content) {
  const box = h(
    "dialog",
    { "aria-labelledby": "dialog-title" },
    h("form", { method: "dialog", className: "stack" }, content),
  );
  box.addEventListener("close", () => box.remove());
  box.onclick = (event) => {
    if (event.target === box) box.close();
  };
  document.body.append(box);
  box.showModal();
  return box;
}

export const heading = (action) => h("h2", { id: "dialog-title", className: "text" }, action.title);

/** The command that does the same as what the page is about to do. */
export const same = (line) => [h("small", {}, "The same on the command line:"), command(line)];

function explain(screen, action) {
  dialog(
    heading(action),
    note(
      "warning",
      lacking(screen, action.right),
      words(`Ask somebody who has it, or for a link: 'wolfpack console --right ${action.right}'.`),
    ),
    same(action.command),
    h("div", { className: "row end" }, h("button", {}, "Close")),
  );
}

/** Shows what would follow, does it if that is wanted, and says what came of it. */
function confirm(screen, action) {
  let to = "";
  const forecast = h("div", { className: "forecast text", "aria-live": "polite" });
  const line = h("div", { className: "stack" });
  const tone = action.danger ? "danger" : "main";
  const go = h("button", { type: "button", className: tone, disabled: true }, action.label);
  const close = h("button", {}, "Cancel");
  const body = () => (to ? { ...action.body, to } : action.body);
  const say = (...lines) => forecast.replaceChildren(...lines);

  async function foretell() {
    const asked = to;
    fill(line, same(to ? `${action.command} --to ${quoted(to)}` : action.command));
    say(h("p", { className: "soft" }, "Asking the cluster what would follow …"));
    go.disabled = true;
    try {
      // The same change, tried without effect, finds what would refuse it.
      const [said] = await Promise.all([
        action.forecast(to),
        change(action.method, `${action.path}?dry_run=true`, body()),
      ]);
      if (asked !== to) return;
      say(...said.map((one) => h("p", {}, words(one))));
      go.disabled = false;
    } catch (problem) {
      if (asked === to) say(refusal(problem));
    }
  }

  async function carryOut() {
    go.disabled = true;
    close.textContent = "Close";
    const told = (progress) => say(note("busy", progress ? `Under way: ${progress} …` : "Under way …"));
    let done;
    try {
      for (const step of [action, ...(action.then ?? [])]) {
        told("");
        done = await change(step.method, step.path, step === action ? body() : step.body, told);
      }
      say(note("info", action.outcome ?? (done.what ? `Done: ${done.what}.` : "Done.")));
      if (action.leads) location.hash = action.leads;
    } catch (problem) {
      say(refusal(problem));
    }
    go.hidden = true;
    close.focus();
  }

  go.onclick = carryOut;
  const choose = (name) => () => {
    to = name;
    foretell();
  };
  const choice = (name, label) =>
    h(
      "label",
      { className: "choice" },
      h("input", { type: "radio", name: "to", checked: name === "", onchange: choose(name) }),
      label,
    );
  const destinations = () =>
    h(
      "fieldset",
      { className: "choices" },
      h("legend", { className: "visually-hidden" }, "Where to"),
      choice("", "Best other node"),
      screen.nodes
        .filter((n) => n.state === "up" && n.name !== action.from)
        .map((n) => choice(n.name, `Node ${n.name}`)),
    );
  dialog(
    heading(action),
    action.destinations && destinations(),
    forecast,
    line,
    h("div", { className: "row end" }, close, go),
  );
  foretell();
}
