// Failovers and moves as pictures: a lane for each node, the stages above them, and for each event what led to it.

import { get } from "./api.js";
import { count, h, note, some } from "./dom.js";
import { chain } from "./group.js";
import { plot } from "./plot.js";
import { figures, late } from "./stages.js";
import { moment, since, span } from "./time.js";
import { plain } from "./wording.js";

/** Steps of protocols, which only fill the picture. */
const STEPS = new Set(["regroup-stage", "witness-won", "group-moving"]);
/** Events of a lane, and of a list: those of a large cluster are thousands. */
const DOTS = 50;
const LISTED = 500;
/** Two events of a lane are so far apart at least, in percent of its width: each can be touched. */
const apart = () => (22 / Math.min(innerWidth - 80, 1050)) * 100;

export function incidents([wanted], redraw) {
  let chosen;

  async function draw() {
    const [{ incidents }, outages] = await Promise.all(
      ["/v1/incidents?limit=50", "/console/outages"].map(get),
    );
    if (!incidents.length)
      return [
        h("h1", {}, "Incidents"),
        note("info", "No group has moved or failed as far back as the events go."),
      ];
    const open = incidents.find((i) => String(i.from_us) === wanted) ?? incidents[0];
    const choose = (id) => {
      chosen = chosen === id ? undefined : id;
      redraw();
    };
    return [
      h("h1", {}, "Incidents"),
      picture(open, chosen, choose),
      h(
        "section",
        { className: "card", "aria-labelledby": "all" },
        h("h2", { id: "all" }, "All incidents"),
        plot("Outages of the last week", outages, span),
        h(
          "ul",
          { className: "list" },
          incidents.map((i) => line(i, i === open)),
        ),
      ),
    ];
  }

  return { title: "Incidents", draw };
}

const kind = (i) => (i.planned ? "Move" : i.until_owner ? "Failover" : "Failure");

function line(i, here) {
  return h(
    "li",
    { className: "row", "data-key": i.from_us },
    h(
      "a",
      {
        className: "plain-link",
        href: `#/incidents/${i.from_us}`,
        "aria-current": here ? "true" : undefined,
      },
      `${kind(i)} of ${some(i.groups)}`,
    ),
    h("small", {}, moment(i.from_us), i.lasts ? ", still down" : `, ${span(i.took_ms * 1000)}`, i.failures > 1 && `, ${i.failures} failures`),
  );
}

function picture(i, chosen, choose) {
  const stages_ms = i.stages.reduce((sum, s) => sum + s.took_ms, 0);
  const whole = Math.max(stages_ms * 1.06, 1) * 1000;
  const place = (us) => Math.min(100, Math.max(0, ((us - i.from_us) / whole) * 100));
  const inside = i.events.filter((e) => !STEPS.has(e.kind.event) && e.wall_us <= i.from_us + whole);
  const nodes = [...new Set(i.events.flatMap((e) => [e.node, ...(e.about.nodes ?? [])]))].sort();
  const marks = nodes.flatMap((node) => inside.filter((e) => e.node === node).slice(0, DOTS));
  marks.sort((a, b) => a.wall_us - b.wall_us);
  const event = i.events.find((e) => e.id === chosen);
  return h(
    "section",
    { className: "card stack", "aria-labelledby": "picture" },
    h(
      "header",
      {},
      h("h2", { id: "picture", className: "text" }, `${kind(i)} of ${some(i.groups)}`),
      h("small", {}, moment(i.from_us)),
    ),
    i.lasts && note("error", `It is not over: ${some(i.groups)} is still down.`, since(i.from_us)),
    h(
      "div",
      { className: "lanes" },
      lane("Stages", stages(i, place)),
      nodes.map((node) => lane(node, track(node, i, marks, place, chosen, choose))),
    ),
    h(
      "div",
      { className: "axis", "aria-hidden": "true" },
      ticks(whole).map((us) => put(h("small", {}, span(us)), (us / whole) * 100)),
    ),
    h(
      "ol",
      { className: "marks text", tabindex: "0", "aria-label": "The numbered marks" },
      marks.map((e) => h("li", {}, h("b", {}, `${span(Math.max(e.wall_us - i.from_us, 0))}, ${e.node}: `), plain(e.text))),
    ),
    h(
      "div",
      { className: "columns" },
      h(
        "div",
        {},
        h("h3", {}, "What led to it"),
        event
          ? chain(causes(i.events, event), event.id)
          : h("p", { className: "soft" }, "Choose an event in the picture."),
      ),
      h("div", {}, h("h3", {}, "Where the time went"), figures(i)),
    ),
    h(
      "details",
      {},
      h("summary", {}, count(i.events.length, "event")),
      chain(i.events.slice(0, LISTED), chosen),
    ),
  );
}

/** Round times within so many microseconds, four or so. */
function ticks(whole) {
  const power = 10 ** Math.floor(Math.log10(whole / 4));
  const step = [1, 2, 5, 10].map((n) => n * power).find((n) => whole / n <= 5.5);
  return Array.from({ length: 7 }, (_, i) => i * step).filter((us) => us < whole * 0.96);
}

const lane = (name, content) =>
  h(
    "div",
    { className: "lane", "data-key": name },
    h("span", { className: "name" }, name),
    h("div", { className: "track" }, content),
  );

function put(element, left, width) {
  element.style.left = `${left.toFixed(2)}%`;
  if (width !== undefined) element.style.width = `${Math.max(width, 0.4).toFixed(2)}%`;
  return element;
}

const block = (tone, text, left, right) =>
  put(h("span", { className: `span ${tone}`, title: text }, h("small", {}, text)), left, right - left);

function stages(i, place) {
  let from = i.from_us;
  return i.stages.map((s) => {
    const to = from + s.took_ms * 1000;
    const part = block(
      late(s) ? "warning" : "busy",
      `${plain(s.stage)}: ${span(s.took_ms * 1000)}`,
      place(from),
      place(to),
    );
    from = to;
    return part;
  });
}

/** What happened on a node, or to it. */
function track(node, i, events, place, chosen, choose) {
  const blocks = [];
  const silent = i.events.find(
    (e) => e.kind.event === "node-reach" && e.kind.silent_ms && e.about.nodes?.[0] === node,
  );
  if (silent)
    blocks.push(block("error", "silent", place(silent.wall_us - silent.kind.silent_ms * 1000), 100));
  const about = (event, e) => e.kind.event === event && i.groups.includes(e.about.group);
  const owned = i.events.filter((e) => about("group-owner", e) && e.about.nodes?.[0] === node);
  const groups = new Set(owned.map((e) => e.about.group));
  const online = i.events.filter((e) => e.kind.state === "online" && about("group-state", e));
  const last = online.filter((e) => groups.has(e.about.group)).at(-1);
  if (owned.length && last) {
    const from = place(owned[0].wall_us);
    blocks.push(block("info", some([...groups]), from, Math.max(place(last.wall_us), from + 1)));
  }
  let free = 0;
  const dots = events
    .filter((e) => e.node === node)
    .map((e) => {
      // The legend still has the events for which the lane has no room.
      if (free > 99) return null;
      const left = Math.min(99, Math.max(place(e.wall_us), free));
      free = left + apart();
      const text = `${span(e.wall_us - i.from_us)}: ${plain(e.text)}`;
      const number = String(events.indexOf(e) + 1);
      const mark = {
        type: "button",
        className: e.severity,
        title: text,
        "aria-label": `${number}. ${text}`,
        "aria-pressed": String(e.id === chosen),
        onclick: () => choose(e.id),
      };
      return put(h("button", mark, number), left);
    });
  return [...blocks, ...dots];
}

/** An event and all that led to it, the beginning first. */
function causes(events, event) {
  const by = new Map(events.map((e) => [e.id, e]));
  const all = [];
  for (let e = event; e && !all.includes(e); e = by.get(e.cause)) all.unshift(e);
  return all;
}
