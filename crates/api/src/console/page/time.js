// Times: to the second in the reader's zone with UTC beside, and for how long. The node's clock is the one that counts.

import { h } from "./dom.js";

let ahead_us = 0;

/** The node says what time it is. */
export const heard = (now_us) => (ahead_us = now_us - Date.now() * 1000);
export const now = () => Date.now() * 1000 + ahead_us;

const two = (number) => String(number).padStart(2, "0");
const clock = (d, utc) =>
  utc
    ? `${two(d.getUTCHours())}:${two(d.getUTCMinutes())}:${two(d.getUTCSeconds())}`
    : `${two(d.getHours())}:${two(d.getMinutes())}:${two(d.getSeconds())}`;
const day = (d) => d.toLocaleDateString(undefined, { day: "numeric", month: "short" });

/** `18:23:20 (17:23:20 UTC)`, with the day where it is another one. */
export function at(us) {
  const date = new Date(us / 1000);
  const today = date.toDateString() === new Date(now() / 1000).toDateString();
  const utc = date.getTimezoneOffset() === 0 ? " UTC" : ` (${clock(date, true)} UTC)`;
  return `${today ? "" : `${day(date)}, `}${clock(date)}${utc}`;
}

/** `0.3 ms`, `90 ms`, `2.5 s`, `4 min`, `3 h`, `12 days`. */
export function span(us) {
  const s = Math.max(0, us / 1e6);
  if (us > 0 && s < 0.01) return `${(s * 1000).toFixed(1)} ms`;
  if (s < 1) return `${Math.round(s * 1000)} ms`;
  if (s < 10) return `${(Math.floor(s * 10) / 10).toFixed(1)} s`;
  if (s < 120) return `${Math.floor(s)} s`;
  if (s < 7200) return `${Math.floor(s / 60)} min`;
  if (s < 172800) return `${Math.floor(s / 3600)} h`;
  return `${Math.floor(s / 86400)} days`;
}

const age = (us) => span(Math.max(1e6, Math.floor((now() - us) / 1e6) * 1e6)).replace(".0 s", " s");

/** Since when, and for how long: the latter goes on by itself. */
export function since(us) {
  return us
    ? h(
        "time",
        { datetime: new Date(us / 1000).toISOString() },
        `since ${at(us)}, `,
        h("span", { "data-since": us }, age(us)),
      )
    : null;
}

/** Only for how long, where room is short: `for 4 min: `. */
export function lasting(us) {
  return us
    ? h(
        "time",
        { datetime: new Date(us / 1000).toISOString(), title: `since ${at(us)}` },
        "for ",
        h("span", { "data-since": us }, age(us)),
        ": ",
      )
    : null;
}

/** When an event was: to the millisecond, since order and pauses matter, and in UTC, which the logs of machines have. */
export function stamp(us) {
  const date = new Date(us / 1000);
  const today = date.toDateString() === new Date(now() / 1000).toDateString();
  const ms = String(date.getMilliseconds()).padStart(3, "0");
  return h(
    "time",
    { datetime: date.toISOString() },
    h("span", {}, `${today ? "" : `${day(date)}, `}${clock(date)}.${ms}`),
    date.getTimezoneOffset() !== 0 && h("small", {}, `${clock(date, true)} UTC`),
  );
}

/** A moment. */
export const moment = (us) => h("time", { datetime: new Date(us / 1000).toISOString() }, at(us));

setInterval(() => {
  for (const span of document.querySelectorAll("[data-since]")) {
    const text = age(Number(span.dataset.since));
    if (span.textContent !== text) span.textContent = text;
  }
}, 1000);
