// Where the time of a failover went: its stages as a bar and as numbers, beside what is allowed.

import { h } from "./dom.js";
import { span } from "./time.js";
import { plain } from "./wording.js";

/** The budget has only the waits, not the milliseconds of work between them. */
export const late = (stage) => Boolean(stage?.budget_ms && stage.took_ms > stage.budget_ms * 1.05);

/** Stages as parts of a bar. */
export function bar(stages) {
  return h(
    "div",
    { className: "stages", "aria-hidden": "true" },
    stages.map((stage) => {
      const part = h("i", { className: late(stage) ? "warning" : "busy" });
      part.style.flexGrow = Math.max(stage.took_ms, 1);
      return part;
    }),
  );
}

/** The same as numbers. `until_owner`: their sum up to the new owner, where a node was lost. */
export function figures({ stages, until_owner: sum }) {
  const line = (stage, tone = "") => [
    h("span", { className: tone }, plain(stage.stage)),
    h("span", { className: `number ${late(stage) ? "state warning" : tone}` }, span(stage.took_ms * 1000)),
    h("small", { className: "number" }, stage.budget_ms ? `of ${span(stage.budget_ms * 1000)}` : ""),
  ];
  return h(
    "div",
    { className: "figures" },
    stages.map((stage) => line(stage)),
    sum && line(sum, "sum"),
  );
}
