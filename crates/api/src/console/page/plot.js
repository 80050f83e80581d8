// A figure over the last days, as bars. Where nothing was measured there is none.

import { h, shape } from "./dom.js";
import { at, now } from "./time.js";

const HOUR_S = 3600;

/**
 * @param {string} title
 * @param {[number, number][] | undefined} points seconds since 1970 and a value, the oldest first
 * @param {(value: number) => string} unit
 */
export function plot(title, points, unit) {
  if (!points?.length) return h("small", {}, `${title}: nothing is recorded yet.`);
  const end = now() / 1e6;
  const begin = Math.min(points[0][0], end - HOUR_S);
  const most = Math.max(...points.map(([, value]) => value));
  const bar = ([s, value]) =>
    `M${(((s - begin) / (end - begin)) * 100).toFixed(2)} 100v${-Math.max(2, (100 * value) / (most || 1))}`;
  const bars = shape("bars", "0 0 100 100", points.map(bar).join(""));
  bars.setAttribute("preserveAspectRatio", "none");
  return h(
    "figure",
    { className: "plot" },
    h("figcaption", {}, `${title}: at most ${unit(most)}, last ${unit(points[points.length - 1][1])}`),
    bars,
    h("small", {}, at(begin * 1e6)),
    h("small", {}, "now"),
  );
}
