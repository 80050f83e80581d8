// The parts that the pages of the menu are made of.

import { command, h } from "./dom.js";

/** @type {(title: string, ...buttons: any[]) => HTMLElement} */
export const top = (title, ...buttons) => h("div", { className: "row top" }, h("h1", {}, title), buttons);

/** @type {(title: string, ...content: any[]) => HTMLElement} */
export const card = (title, ...content) =>
  h(
    "section",
    { className: "card stack", "data-key": title, "aria-label": title },
    h("h2", { className: "text" }, title),
    content,
  );

/** @type {(lines: HTMLElement[], empty: string) => HTMLElement} */
export const list = (lines, empty) =>
  lines.length ? h("ul", { className: "list" }, lines) : h("p", { className: "soft" }, empty);

/** One line of a list. `page` is the address of its own page.
 * @type {(line: {name: string, page?: string, is?: HTMLElement, about?: any}, ...buttons: any[]) => HTMLElement} */
export const line = ({ name, page, is, about }, ...buttons) =>
  h(
    "li",
    { className: "row", "data-key": name },
    is,
    h("span", { className: "name" }, page ? h("a", { href: page }, name) : name),
    h("small", { className: "text rest" }, about),
    h("span", { className: "row" }, buttons),
  );

/** @param {Record<string, string>} tasks each with its command */
export const inShell = (tasks) =>
  card(
    "In a root shell on a node",
    Object.entries(tasks).map(([task, typed]) => h("div", {}, h("small", {}, task), command(typed))),
  );
