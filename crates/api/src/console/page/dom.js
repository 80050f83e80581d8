// Elements without markup: whatever a name or a message contains, it becomes text.

import { plain } from "./wording.js";

const SVG = "http://www.w3.org/2000/svg";
const SHAPES = {
  info: "M5 12.5l4.5 4.5L19 7.5",
  warning: "M12 3.5L2.5 20h19L12 3.5M12 10v4.5M12 17.2v.1",
  error: "M12 2.5a9.5 9.5 0 1 0 0 19a9.5 9.5 0 1 0 0-19M8.5 8.5l7 7M15.5 8.5l-7 7",
  busy: "M12 3a9 9 0 1 0 9 9",
  off: "M12 3.5a8.5 8.5 0 1 0 0 17a8.5 8.5 0 1 0 0-17M8 12h8",
  dot: "M12 9.5a2.5 2.5 0 1 0 0 5a2.5 2.5 0 1 0 0-5",
  overview: "M4 11l8-7 8 7v9H4zM10 20v-6h4v6",
  incidents: "M3 12h4l3-8 4 16 3-8h4",
  events: "M5 6h14M5 12h14M5 18h9",
  check: "M9 4.5H6v16h12v-16h-3M9 3h6v3.5H9zM9 14l2.2 2.2L15.5 12",
  create: "M12 5v14M5 12h14",
  groups: "M12 4l9 5-9 5-9-5zM3 14l9 5 9-5",
  nodes: "M4 5h16v6H4zM4 13h16v6H4zM7.5 8v.1M7.5 16v.1",
  disks: "M5 6c0-3 14-3 14 0s-14 3-14 0v12c0 3 14 3 14 0V6",
  networks: "M9 4h6v5H9zM12 9v4M5 19v-6h14v6M12 13v6",
  notifications: "M4 17h16l-2-3v-4a6 6 0 0 0-12 0v4zM10 20h4",
  updates: "M12 4v11M7 10l5 5 5-5M5 20h14",
  quorum: "M12 3l8 4.5v9L12 21l-8-4.5v-9z",
  user: "M12 4a4 4 0 1 0 0 8a4 4 0 1 0 0-8M4.5 20.5c.8-4 3.6-6 7.5-6s6.7 2 7.5 6",
};

/** The properties that are set as such and not as attributes. */
const OWN = /^on|^(value|checked|className|htmlFor)$/;

/** An element: `h("p", { className: "soft" }, "text", [more])`. */
export function h(name, properties, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (OWN.test(key)) element[key] = value;
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(
    ...children.flat(3).filter((child) => child !== undefined && child !== null && child !== false),
  );
  return element;
}

/** A shape, which says the same as its colour. */
export const icon = (name) => shape("icon", "0 0 24 24", SHAPES[name] ?? SHAPES.off);

/** @type {(className: string, viewBox: string, outline: string) => SVGElement} */
export function shape(className, viewBox, outline) {
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("class", className);
  svg.setAttribute("viewBox", viewBox);
  svg.setAttribute("aria-hidden", "true");
  const path = document.createElementNS(SVG, "path");
  path.setAttribute("d", outline);
  svg.append(path);
  return svg;
}

/** Lines between points: `[[x1, y1, x2, y2]]`, as an SVG that covers its parent. */
export function edges(lines) {
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("class", "edges");
  svg.setAttribute("aria-hidden", "true");
  for (const [x1, y1, x2, y2] of lines) {
    const path = document.createElementNS(SVG, "path");
    const middle = (y1 + y2) / 2;
    path.setAttribute("d", `M${x1} ${y1}C${x1} ${middle} ${x2} ${middle} ${x2} ${y2}`);
    svg.append(path);
  }
  return svg;
}

const TONES = {
  online: "info",
  up: "info",
  pending: "busy",
  "online-pending": "busy",
  "offline-pending": "busy",
  joining: "busy",
  partial: "warning",
  "partial-online": "warning",
  paused: "warning",
  partitioned: "warning",
  "no contact": "warning",
  failed: "error",
  down: "error",
};

/** The tone of a state: what is off on purpose has none. */
export const tone = (state) => TONES[state] ?? "off";

/** The state of a node, group or resource, as far as the node that answers knows it. */
export const stateOf = (thing) => (thing.unknown ? "unknown" : thing.state);

/** A state by shape, colour and word. */
export function state(word, as = tone(word)) {
  return h(
    "span",
    { className: `state ${as}` },
    icon(as),
    String(word).replace("partial-", "partly ").replace("-", " "),
  );
}

const HANDLERS = ["onclick", "onchange", "oninput", "onsubmit", "onkeydown"];
const key = (node) => node.dataset?.key ?? node.id ?? "";

/** An element in which somebody types. While it is shown, another one stands for it in what is drawn anew: it stays where
 * it is, and keeps the focus. */
export function held(element) {
  if (!element?.isConnected) return element;
  return Object.assign(h("i", { "data-key": element.dataset.key }), { held: element });
}

/** Makes `old` like `now` and keeps what is the same: focus, selection and scroll positions survive. */
export function patch(old, now) {
  if (old === now || old === now.held) return;
  if (old.nodeType !== now.nodeType || old.nodeName !== now.nodeName || key(old) !== key(now)) {
    old.replaceWith(now);
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== now.data) old.data = now.data;
    return;
  }
  for (const { name } of [...old.attributes])
    if (!now.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  for (const { name, value } of now.attributes) {
    // The policy of the page forbids styles in attributes, and not those that scripts set.
    if (name === "style") old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) if (old[name] !== now[name]) old[name] = now[name];
  fill(old, [...now.childNodes]);
}

/** Gives an element these children, and keeps those that are there already. */
export function fill(parent, wanted) {
  const known = new Map();
  for (const child of parent.childNodes) if (key(child)) known.set(key(child), child);
  let at = parent.firstChild;
  for (const child of wanted) {
    const same = key(child) ? known.get(key(child)) : at && !key(at) ? at : undefined;
    if (!same) {
      parent.insertBefore(child.held ?? child, at);
      continue;
    }
    if (same === at) at = at.nextSibling;
    else parent.insertBefore(same, at);
    patch(same, child);
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

/** An event's severity: one that only informs is neither good nor bad. */
export const weight = (severity) => (severity === "info" ? icon("dot") : icon(severity));

/** What somebody types, within a sentence: the commands that messages have in quotes. */
const COMMANDS = /'((?:wolfpack|systemctl|journalctl) [^']+)'/;

/** A message as a sentence, with its commands set apart. */
export function words(text) {
  const parts = plain(text)
    .split(COMMANDS)
    .map((part, i) => (i % 2 ? h("code", {}, part) : part));
  if (parts[0]) parts[0] = sentence(parts[0]);
  return text.length > FOLDED ? [folded(text)] : parts;
}

const FOLDED = 400;

/** A text, or the beginning of a long one with a way to the rest.
 * @param {string} text */
export const folded = (text) =>
  text.length > FOLDED
    ? h(
        "details",
        { className: "folded" },
        h("summary", {}, text.slice(0, FOLDED / 2)),
        text.slice(FOLDED / 2),
      )
    : text;

/** What the cluster or a form has refused. */
export const refusal = (problem) =>
  note(
    "error",
    words(problem.message),
    ...(problem.mistakes?.length > 1 ? problem.mistakes.map((m) => words(m.what)) : []),
    words(problem.advice ?? ""),
  );

export const sentence = (text) =>
  text.startsWith("wolfpack") ? text : text.charAt(0).toUpperCase() + text.slice(1);

/** Names, the first of many. */
export const some = (names) =>
  names.length > 4 ? `${names.slice(0, 3).join(", ")} and ${names.length - 3} more` : names.join(", ");

/** `1 group`, `2 groups`. */
export const count = (number, what) => `${number} ${what}${number === 1 ? "" : "s"}`;

/** Shows it, or says why it is not there. */
export function note(kind, ...text) {
  return h(
    "div",
    { className: `note ${kind}`, role: kind === "error" ? "alert" : undefined },
    icon(kind),
    h(
      "div",
      { className: "text" },
      text.filter(Boolean).map((one) => h("div", {}, one)),
    ),
  );
}

/** A command that does the same, to copy. */
export function command(line) {
  const copy = async (event) => {
    const button = event.currentTarget;
    try {
      await navigator.clipboard.writeText(line);
      button.textContent = "Copied";
    } catch {
      getSelection().selectAllChildren(button.previousSibling);
      button.textContent = "Selected";
    }
    setTimeout(() => (button.textContent = "Copy"), 2000);
  };
  return h(
    "div",
    { className: "command" },
    h("code", { tabindex: "0" }, line),
    h("button", { type: "button", onclick: copy, "aria-label": `Copy: ${line}` }, "Copy"),
  );
}

/** A name as one word of a shell. */
export const quoted = (word) => (/^[\w.,:@%+/=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
