// A group: where it is and why, its resources as a tree, and what can be done with each.

import { action, deletion, groupActions, maintenance, renaming } from "./actions.js";
import { get, part } from "./api.js";
import { copies } from "./copies.js";
import { dialog, heading, may, offer, same } from "./dialog.js";
import { count, folded, h, held, icon, note, quoted, refusal, state, stateOf, weight, words } from "./dom.js";
import { label, written } from "./fields.js";
import { opener } from "./form.js";
import { roleActions } from "./roles.js";
import { SETTINGS, settings } from "./settings.js";
import { at, since, span, stamp } from "./time.js";
import { tree } from "./tree.js";
import { plain } from "./wording.js";

const HOUR_MS = 3_600_000;
const SERVER_TONES = { drained: "off", down: "error", fallback: "warning" };

export function group([name], redraw) {
  let chosen;
  let form;
  let types;
  const close = () => {
    form = undefined;
    redraw();
  };
  /** Opens the settings of the group, or of a resource with the properties of its type. */
  const edit = async (screen, kind, whose, own) => {
    form = await settings(screen, kind, whose, own, close);
    redraw();
    requestAnimationFrame(() => form?.querySelector("input, select")?.focus());
  };
  const choose = (next) => {
    chosen = chosen === next ? undefined : next;
    form = undefined;
    redraw();
  };

  async function draw(screen) {
    const [{ resources }, detail, why] = await Promise.all([
      get(`/v1/resources?group=${part(name)}`),
      get(`/v1/groups/${part(name)}`),
      get(`/v1/why?group=${part(name)}`),
    ]);
    types ??= (await get("/v1/resource-types")).resource_types;
    const roles = may(screen, "administrator") ? (await get("/v1/roles").catch(() => ({ roles: [] }))).roles : [];
    const needed = await Promise.all((detail.needs ?? []).map((other) => get(`/v1/groups/${part(other)}`)));
    const one = resources.find((r) => r.name === chosen);
    const type = types.find((t) => t.name === one?.kind);
    const change = (kind, whose, own) =>
      h("button", { type: "button", onclick: () => edit(screen, kind, whose, own) }, "Settings");
    return [
      head(name, detail, screen, [
        change("group", name, []),
        opener(screen, renaming("group", name)),
        roles.some((role) => role.groups.includes(name))
          ? roleActions(screen, name, roles)
          : offer(screen, deletion(name, resources)),
      ]),
      [detail, ...needed].map((g) => copies(screen, g)),
      h(
        "div",
        { className: one || form ? "columns" : "stack" },
        h(
          "section",
          { className: "card", "aria-labelledby": "tree" },
          h(
            "header",
            {},
            h("h2", { id: "tree" }, "Resources"),
            h("small", {}, resources.length ? "Each needs those below it. Choose one for its details." : ""),
          ),
          resources.length ? tree(resources, chosen, choose) : note("off", "The group is empty."),
          h(
            "a",
            { className: "button plain", href: `#/create/${part(name)}` },
            icon("create"),
            "Add a resource",
          ),
        ),
        (one || form) &&
          h(
            "div",
            { className: "stack" },
            held(form),
            one && resource(one, type, screen, change("resource", one.name, type?.properties ?? [])),
          ),
      ),
      h(
        "section",
        { className: "card stack", "aria-labelledby": "why" },
        h("h2", { id: "why" }, "Why it is so"),
        told(why),
      ),
    ];
  }

  return { title: name, draw };
}

function head(name, detail, screen, more) {
  const line = screen.groups.find((g) => g.name === name) ?? detail;
  const tones = { pending: "busy", online: "warning", unknown: "off" };
  const policy = detail.policy;
  const where = detail.owner ?? line.instances;
  return h(
    "section",
    { className: "card stack" },
    h(
      "div",
      { className: "row" },
      h("h1", { className: "text" }, name),
      state(stateOf(detail), line.well === false ? (tones[stateOf(detail)] ?? "error") : undefined),
      h("span", {}, where ? `${detail.unknown ? "was " : ""}on ${where}` : "on no node"),
      h("small", {}, since(line.since_us)),
    ),
    h("p", { className: "soft text" }, words(`${detail.failed ?? detail.because}.`)),
    line.details && h("p", { className: "text" }, line.details.join(", ")),
    detail.failover &&
      h(
        "p",
        { className: "soft text" },
        `A failover takes ${span(detail.failover.ms * 1000)}, because ${detail.failover.because}.`,
      ),
    h("p", { className: "soft" }, failovers(detail, screen)),
    h(
      "div",
      { className: "row" },
      [...groupActions(detail), maintenance("group", name, policy.maintenance === "yes")].map((a) =>
        offer(screen, a),
      ),
      more,
    ),
  );
}

/** How many moves because of failures still count, and until when. */
function failovers({ failovers_wall_ms: all = [], policy }, screen) {
  const hours = Number(policy.failover_period_hours ?? 6);
  const counting = all.filter((ms) => ms + hours * HOUR_MS > Date.now());
  const others = screen.nodes.filter((n) => n.state !== "evicted").length - 1;
  const limit = policy.failover_threshold === "auto" ? others : Number(policy.failover_threshold);
  if (!counting.length) return null;
  const until = (Math.min(...counting) + hours * HOUR_MS) * 1000;
  return `${count(counting.length, "failover")} within ${hours} h, with pauses after ${limit}; the first stops counting at ${at(until)}.`;
}

function resource(r, type, screen, change) {
  const known = (name) => type?.properties.find((p) => p.name === name);
  const fact = (name, value, help) => [h("dt", {}, name), h("dd", {}, value, help && h("small", {}, help))];
  const online = r.state === "online";
  const verbs = online ? ["offline", "restart", "fail"] : ["online", "delete"];
  const common = SETTINGS.resource.filter(({ name }) => r.policy[name]);
  return h(
    "section",
    { className: "card stack", "aria-label": `Resource ${r.name}` },
    h("div", { className: "row" }, h("h2", { className: "text" }, r.name), state(stateOf(r))),
    r.why && note(r.state === "failed" ? "error" : online ? "warning" : "off", words(r.why)),
    r.restarts_in_ms !== undefined &&
      note("busy", `It is started again in ${span(r.restarts_in_ms * 1000)}.`),
    r.not_ended && note("error", "It could not be ended: something of it may still run there."),
    h(
      "div",
      { className: "row" },
      [
        ...verbs.map((verb) => action(`resource ${verb}`, r.name)),
        maintenance("resource", r.name, r.policy.maintenance === "yes"),
      ].map((a) => offer(screen, a)),
      change,
      h("button", { type: "button", "data-key": "output", onclick: () => output(r.name) }, "Recent output"),
      !online && opener(screen, renaming("resource", r.name)),
    ),
    h(
      "dl",
      { className: "facts" },
      fact("Type", r.kind, type?.doc),
      (r.servers ?? []).map((s) =>
        fact(`Server ${s.address}`, state(s.state, SERVER_TONES[s.state]), s.why || `Weight ${s.weight}`),
      ),
      r.depends_on.length > 0 && fact("Depends on", r.depends_on.join(", ").replaceAll("|", " or ")),
      Object.entries(r.properties).map(([name, value]) => fact(label(name), value, known(name)?.doc)),
    ),
    h(
      "details",
      {},
      h("summary", {}, "Restarts and health checks"),
      h(
        "dl",
        { className: "facts" },
        common.map(({ name, doc }) => fact(label(name), written(name, r.policy[name]), doc)),
      ),
    ),
  );
}

/** @param {string} name */
async function output(name) {
  const content = await get(`/v1/resources/${part(name)}/output`).then(
    ({ lines }) => h("pre", {}, lines.join("\n") || "It has written nothing."),
    refusal,
  );
  dialog(
    heading({ title: `Recent output of '${name}'` }),
    content,
    same(`wolfpack resource output ${quoted(name)}`),
    h("div", { className: "row end" }, h("button", { "data-key": "close" }, "Close")),
  );
}

/** The answer to "why": a sentence, the events that led there, and notes. */
export function told(why) {
  return [
    h("p", { className: "text" }, words(why.what)),
    why.parts.map((p) => h("div", {}, h("h3", {}, p.what), chain(p.steps))),
    why.notes.map((line) => h("p", { className: "text soft" }, words(line))),
  ];
}

/** Events in their order. Equal ones that follow each other are one line. */
export function chain(events, current) {
  const runs = [];
  for (const e of events) {
    const run = runs[runs.length - 1];
    if (run?.[0].node === e.node && plain(run[0].text) === plain(e.text)) run.push(e);
    else runs.push([e]);
  }
  return h(
    "ol",
    { className: "events" },
    runs.map((run) =>
      event(
        run[0],
        run.some((e) => e.id === current),
        run.length,
      ),
    ),
  );
}

/** One event as a line: when, where, how grave, and what. */
function event(e, current, times) {
  return h(
    "li",
    { className: e.severity, "data-key": e.id, "aria-current": current ? "true" : undefined },
    stamp(e.wall_us),
    h("small", { className: "where" }, e.node),
    weight(e.severity),
    h(
      "span",
      { className: "text" },
      e.severity !== "info" && h("span", { className: "visually-hidden" }, `${e.severity}: `),
      folded(plain(e.text)),
      times > 1 && h("small", {}, ` (${times} times)`),
    ),
  );
}
