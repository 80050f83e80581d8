// The update of one node after the other, and the recent jobs.

import { get } from "./api.js";
import { card, top } from "./cards.js";
import { lacking, may } from "./dialog.js";
import { h, note, quoted } from "./dom.js";
import { oneOf, opener, optional } from "./form.js";
import { isOver, jobState, jobSteps } from "./jobs.js";
import { nodeNames } from "./storage.js";
import { moment } from "./time.js";

/** @returns {import("./form.js").Form} */
const update = (screen) => ({
  label: "Update the nodes",
  title: "Update one node after the other",
  about: "Each node is drained, upgraded with apt, and rebooted if it needs that.",
  job: true,
  fields: [
    optional("nodes", "Only these nodes", "", { value: { several: nodeNames(screen) } }),
    oneOf("reboot", "Reboot", ["if-needed", "always", "never"], { now: "if-needed" }),
    optional("command", "Command", "Runs as root on each drained node, instead of apt.", { rare: true }),
  ],
  request: ({ nodes, reboot, command }) => ({
    path: "/v1/updates",
    body: { nodes: nodes ? nodes.split(",") : [], reboot, command: command || undefined },
    command: `wolfpack node update${nodes && ` ${nodes.replaceAll(",", " ")}`} --reboot ${reboot}${command && ` --command ${quoted(command)}`}`,
  }),
});

/** @type {import("./form.js").Form} */
const CANCEL = {
  label: "Stop the job",
  title: "Stop the job that is under way",
  about: "It undoes what it can. An installation is not interrupted.",
  fields: [],
  request: () => ({ path: "/v1/jobs/cancel", command: "wolfpack job cancel" }),
};

export function updates() {
  async function draw(screen) {
    const head = top("Updates", opener(screen, update(screen)));
    const known = screen.problems.filter((p) => p.about.job).map((p) => note(p.severity, p.what));
    if (!may(screen, "administrator")) return [head, known, note("off", lacking(screen, "administrator"))];
    const { jobs } = await get("/v1/jobs");
    const one = (job, i) =>
      card(
        `Job ${job.number}: ${job.title}`,
        h(
          "div",
          { className: "row" },
          jobState(job),
          job.began_us > 0 && h("small", {}, moment(job.began_us)),
          !isOver(job) && opener(screen, CANCEL),
        ),
        i === 0 ? jobSteps(job) : h("details", {}, h("summary", {}, "Its steps"), jobSteps(job)),
      );
    return [head, jobs.length ? jobs.map(one) : note("off", "No update or role has run yet.")];
  }
  return { title: "Updates", draw };
}
