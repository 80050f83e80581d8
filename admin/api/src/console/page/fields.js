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

/** `failover_period_hours` as `Failover period`. */
export const label = (name) => sentence(name.replace(/_(ms|s|hours)$/, "").replaceAll("_", " "));

/** An input that takes what the property takes. `list`: names that there are; `now`: its value.
 * @param {{name: string, value: any, required: boolean, default?: string}} property
 * @param {{list?: string[], now?: string}} known */
export function field({ name, value, required, default: usual }, { list, now = "" } = {}) {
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
export const read = (input) => (input.querySelector("input") ?? input).value;

/** With its name and help. */
export const labelled = (property, input) =>
  h("label", {}, property.label ?? label(property.name), input, property.doc && h("small", {}, property.doc));
