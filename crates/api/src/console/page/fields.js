// Inputs for properties: of each the kind of value that it takes, with its help.

import { h, sentence } from "./dom.js";

/** @type {[string, [string, number][]][]} */
const UNITS = [
  [
    "_ms",
    [
      ["d", 864e5],
      ["h", 36e5],
      ["m", 6e4],
      ["s", 1e3],
      ["ms", 1],
    ],
  ],
  [
    "_hours",
    [
      ["d", 24],
      ["h", 1],
    ],
  ],
  [
    "_s",
    [
      ["d", 86400],
      ["h", 3600],
      ["m", 60],
      ["s", 1],
    ],
  ],
];

/** A value as people write it: `900000` of a setting in milliseconds is `15m`. The cluster reads both. */
export function written(name, value) {
  const [, units] = UNITS.find(([end]) => name.endsWith(end)) ?? [];
  const number = Number(value);
  if (!units || !number) return value;
  const [unit, size] = units.find(([, size]) => number % size === 0) ?? ["", 1];
  return `${number / size}${unit}`;
}

const PREFIXES = " KMGTP";

/** `100G` as a number of bytes.
 * @param {string} text */
export function bytes(text) {
  const [, number, prefix] = text.toUpperCase().match(/^(\d+(?:\.\d+)?) *([KMGTP])(?:I?B)?$/) ?? [];
  if (!number) throw new Error(`'${text}' is no size such as 100G`);
  return Math.round(Number(number) * 1024 ** PREFIXES.indexOf(prefix));
}

/** @param {number} count of bytes */
export function size(count) {
  const power = Math.min(5, Math.floor(Math.log2(count || 1) / 10));
  return power ? `${Number((count / 1024 ** power).toFixed(1))} ${PREFIXES[power]}iB` : `${count} bytes`;
}

/** A box for each word. Its value is those that are chosen, with commas.
 * @type {(name: string, all: string[], now: string) => HTMLElement} */
function several(name, all, now) {
  const chosen = now.split(",").filter(Boolean);
  const boxes = [...new Set([...chosen, ...all])].map((value) =>
    h("input", { type: "checkbox", name, value, checked: chosen.includes(value) }),
  );
  return h(
    "div",
    { className: "choices" },
    boxes.map((box) => h("label", { className: "choice" }, box, box.value.replaceAll("|", " or "))),
  );
}

/** `failover_period_hours` as `Failover period`. */
export const label = (name) => sentence(name.replace(/_(ms|s|hours)$/, "").replaceAll("_", " "));

/** An input that takes what the property takes. `list`: names that there are; `now`: its value.
 * @param {{name: string, value: any, required: boolean, default?: string}} property
 * @param {{list?: string[], now?: string}} known */
export function field({ name, value, required, default: usual }, { list, now = "" } = {}) {
  if (value.several) return several(name, value.several, now);
  if (value === "lines") return h("textarea", { name, value: now, rows: "12", spellcheck: "false" });
  const one = value.choice ?? (value === "boolean" ? ["true", "false"] : undefined);
  const words = one ?? (required && list?.length ? list : undefined);
  if (words) {
    const empty = required ? "Choose" : `Default${usual ? `: ${usual}` : ""}`;
    const option = (word) => h("option", { value: word, selected: word === now }, word);
    const all = words.includes(now) || !now ? words : [...words, now];
    return h("select", { name }, !(required && now) && h("option", { value: "" }, empty), all.map(option));
  }
  const known = list?.length ? `known-${name}` : undefined;
  const input = h("input", {
    name,
    value: now,
    list: known,
    placeholder: usual && written(name, usual),
    autocomplete: "off",
    spellcheck: "false",
  });
  // The list has to be beside its input.
  return known
    ? h(
        "span",
        {},
        input,
        h(
          "datalist",
          { id: known },
          list.map((word) => h("option", { value: word })),
        ),
      )
    : input;
}

/** The value of such an input. */
export const read = (input) =>
  input.matches(".choices")
    ? [...input.querySelectorAll(":checked")].map((box) => box.value).join(",")
    : (input.querySelector("input") ?? input).value;

/** With its name and help. */
export function labelled(property, input) {
  const [name, help] = [property.label ?? label(property.name), property.doc && h("small", {}, property.doc)];
  if (input.matches(".choices"))
    return h("fieldset", { className: "wide" }, h("legend", {}, name), input, help);
  return h(
    "label",
    { className: property.name === "command" || property.value === "lines" ? "wide" : undefined },
    name,
    input,
    help,
  );
}

/** Whether a property is among the few that are shown first. */
export const matters = ({ name, required }) => required || ["mount_point", "check", "user"].includes(name);
