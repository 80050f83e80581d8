// Jobs: roles and updates, which take several steps on several nodes.

import { get } from "./api.js";
import { fill, h, note, state, words } from "./dom.js";

const TONES = { done: "info", failed: "error", undoing: "warning" };

/** @type {(job: {state: string}) => boolean} */
export const isOver = (job) => job.state === "done" || job.state === "failed";

export const jobState = (job) => state(job.state, TONES[job.state] ?? "busy");

/** What it has said so far. */
export const jobSteps = (job) =>
  [
    job.lines.length > 0 && h("pre", {}, [...job.lines, job.progress].join("\n")),
    job.state === "waiting" && h("small", {}, words("If this lasts, see 'systemctl status wolfpack-jobs'.")),
    job.failure && note("error", ...job.failure.split("\n").map(words)),
  ].filter(Boolean);

/** Shows a job in `place` until it ends or that is closed.
 * @param {Element} place
 * @returns {Promise<boolean>} whether it has succeeded */
export async function followJob(job, place) {
  while (place.isConnected) {
    const hint = !isOver(job) && h("small", {}, "It goes on without this page; see Updates.");
    fill(place, [...jobSteps(job), h("p", { className: "row" }, jobState(job), hint)]);
    if (isOver(job)) break;
    await new Promise((resolve) => setTimeout(resolve, 500));
    try {
      job = await get(`/v1/jobs/${job.number}`);
    } catch (problem) {
      // An update restarts this node too.
      if (![0, 503].includes(problem.status)) throw problem;
    }
  }
  return job.state === "done";
}
