// Acknowledgements of problems, and mutes.

import { quoted } from "./dom.js";
import { oneOf, opener, optional } from "./form.js";
import { at } from "./time.js";

/** @type {Record<string, number>} */
const SECONDS = { "30m": 1800, "2h": 7200, "8h": 28_800, "1d": 86_400, "7d": 604_800 };

/** @type {(name: string, text?: string) => string} */
export const option = (name, text) => (text ? ` --${name} ${quoted(text)}` : "");

/** @type {(silence: {by: string, comment: string, until_s?: number}) => string} */
export const silenced = ({ by, comment, until_s }) =>
  (until_s ? `Muted by ${by} until ${at(until_s * 1e6)}` : `Acknowledged by ${by}`) + (comment && `: ${comment}`);

/** @type {import("./form.js").Form} */
export const MUTE = {
  label: "Mute",
  title: "Send no new messages for a time",
  right: "operator",
  fields: [
    oneOf("time", "For", Object.keys(SECONDS), { now: "2h" }),
    optional("only", "Only this problem", "A code or an id, such as node-down/b."),
    optional("comment", "Comment"),
  ],
  request: ({ time, only, comment }) => ({
    path: "/v1/problems/mute",
    body: { seconds: SECONDS[time], only: only || undefined, comment },
    command: `wolfpack notify mute ${time}${option("only", only)}${option("comment", comment)}`,
  }),
};

/** @type {(only?: string) => import("./form.js").Form} */
const unmute = (only) => ({
  label: "Unmute",
  title: `End the mute of ${only ?? "all messages"}`,
  right: "operator",
  fields: [],
  request: () => ({
    path: "/v1/problems/mute",
    body: { seconds: 0, only },
    command: `wolfpack notify unmute${option("only", only)}`,
  }),
});

/** @type {(id: string, undo: boolean) => import("./form.js").Form} */
const acknowledge = (id, undo) => ({
  label: undo ? "Take back" : "Acknowledge",
  title: `${undo ? "Take back the acknowledgement of" : "Acknowledge"} ${id}`,
  right: "operator",
  fields: undo ? [] : [optional("comment", "Comment")],
  request: ({ comment }) => ({
    path: "/v1/problems/acknowledge",
    body: { id, comment, undo },
    command: `wolfpack problem ${undo ? "unack" : "ack"} ${quoted(id)}${option("comment", comment)}`,
  }),
});

/** The button of a problem, if it has one.
 * @returns {HTMLElement | undefined} */
export function silencing(screen, { id, code, about, severity, silence }) {
  if (!screen.quorum?.holds) return undefined;
  if (code === "muted") return opener(screen, unmute(about.problem === "all" ? undefined : about.problem));
  return severity === "info" ? undefined : opener(screen, acknowledge(id, silence?.until_s === null));
}
