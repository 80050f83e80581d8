// The events of all nodes as they come, filtered.

import { get } from "./api.js";
import { h, note } from "./dom.js";
import { chain } from "./group.js";
import { plain } from "./wording.js";

/** Shown at first, and if more are wanted. */
const FEW = 200;
const MANY = 1000;

export function events(_, redraw) {
  const filter = { severity: "", kind: "", node: "", group: "", text: "", before: "" };
  let limit = FEW;
  const set = (name) => (event) => {
    filter[name] = event.target.value;
    redraw();
  };

  async function draw(screen) {
    const query = new URLSearchParams({ limit: String(limit) });
    for (const name of ["severity", "kind", "node", "group"]) if (filter[name]) query.set(name, filter[name]);
    if (filter.before) query.set("before_us", String(Math.max(0, Date.parse(filter.before) || 0) * 1000));
    const all = (await get(`/v1/events?${query}`)).events.reverse().sort((a, b) => b.wall_us - a.wall_us);
    const shown = all.filter((e) => plain(e.text).toLowerCase().includes(filter.text.toLowerCase()));
    const choice = (name, label, values) =>
      h(
        "label",
        {},
        label,
        h(
          "select",
          { onchange: set(name) },
          values.map(([value, word]) => h("option", { value, selected: value === filter[name] }, word)),
        ),
      );
    const names = (list) => [["", "All"], ...list.map(({ name }) => [name, name])];
    const more = () => {
      limit = MANY;
      redraw();
    };
    return [
      h("h1", {}, "Events"),
      h(
        "form",
        { className: "card filters", onsubmit: (event) => event.preventDefault() },
        choice("severity", "At least", [
          ["", "All"],
          ["warning", "Warnings"],
          ["error", "Errors"],
        ]),
        choice("kind", "About", [
          ["", "Everything"],
          ["administrator-asked", "What people asked for"],
          ["group-owner,group-moving", "Groups that moved"],
          ["node-state", "Nodes"],
        ]),
        choice("node", "Node", names(screen.nodes)),
        choice("group", "Group", names(screen.groups.slice(0, MANY))),
        h(
          "label",
          {},
          "Before",
          h("input", { type: "datetime-local", name: "before", onchange: set("before") }),
        ),
        h("label", {}, "Text", h("input", { type: "search", oninput: set("text") })),
      ),
      h(
        "section",
        { className: "card", "aria-label": "Events, the newest first" },
        shown.length ? chain(shown) : note("off", "No event fits."),
        all.length === limit &&
          limit < MANY &&
          h("button", { type: "button", className: "plain", onclick: more }, "Show older ones"),
      ),
    ];
  }

  return { title: "Events", draw };
}
