// The resources of a group as a picture: each above what it depends on, with lines between them.

import { edges, h, state, stateOf, tone } from "./dom.js";

/** `a|b`: one of them is enough. */
const needs = (r) => r.depends_on.flatMap((names) => names.split("|"));

/** Rows from the top: each resource right below the lowest that needs it. A line over several rows has a place in each
 * between, so that it does not run behind others. */
function rows(resources) {
  const by = new Map(
    resources.map((r) => [r.name, { name: r.name, resource: r, above: [], depth: undefined }]),
  );
  for (const r of resources) for (const name of needs(r)) by.get(name)?.above.push(by.get(r.name));
  const depth = (one) => {
    if (one.depth === undefined) {
      // Nothing can depend on itself; should it, the picture is wrong and not endless.
      one.depth = 0;
      one.depth = Math.max(0, ...one.above.map((other) => depth(other) + 1));
    }
    return one.depth;
  };
  const all = [];
  const put = (row, one) => (all[row] ??= []).push(one);
  for (const one of by.values()) put(depth(one), one);
  for (const one of by.values()) {
    one.above = one.above.map((other) => {
      for (let row = other.depth + 1; row < one.depth; row++) {
        const via = { name: `${other.name} ${one.name} ${row}`, above: [other], depth: row };
        put(row, via);
        other = via;
      }
      return other;
    });
  }
  return straightened(all);
}

/** Each row in the order of what is above it, so that few lines cross. */
function straightened(rows) {
  for (const row of rows) {
    const wish = ({ above }) =>
      above.length ? above.reduce((sum, other) => sum + other.place, 0) / above.length : 0.5;
    const wishes = new Map(row.map((one) => [one, wish(one)]));
    row.sort((a, b) => wishes.get(a) - wishes.get(b));
    row.forEach((one, i) => (one.place = (i + 0.5) / row.length));
  }
  return rows;
}

/** `choose`: called with the name of the one that is clicked. */
export function tree(resources, chosen, choose) {
  const leaf = ({ name, above, resource }) => {
    const lines = JSON.stringify(above.map((other) => other.name));
    if (!resource) return h("i", { "data-key": name, "data-above": lines });
    return h(
      "button",
      {
        type: "button",
        className: `leaf ${tone(stateOf(resource))}`,
        "data-key": name,
        "data-above": lines,
        "aria-expanded": String(name === chosen),
        onclick: () => choose(name),
      },
      h("span", { className: "name" }, name),
      state(stateOf(resource)),
      h("small", {}, resource.kind),
    );
  };
  // The lines need the places, which are known when the tree is shown.
  requestAnimationFrame(connect);
  return h(
    "div",
    { className: "tree", "data-key": "tree" },
    rows(resources).map((row) => h("div", { className: "layer" }, row.map(leaf))),
  );
}

function connect() {
  const box = document.querySelector(".tree");
  if (!box) return;
  const frame = box.getBoundingClientRect();
  const ends = [...box.querySelectorAll("[data-above]")];
  const places = new Map(ends.map((end) => [end.dataset.key, end.getBoundingClientRect()]));
  const middle = (place) => place.x + place.width / 2 - frame.x + box.scrollLeft;
  const lines = ends.flatMap((end) =>
    JSON.parse(end.dataset.above).map((name) => {
      const [from, to] = [places.get(name), places.get(end.dataset.key)];
      return [middle(from), from.bottom - frame.y, middle(to), to.y - frame.y];
    }),
  );
  box.querySelector("svg.edges")?.remove();
  box.append(edges(lines));
}
addEventListener("resize", connect);
