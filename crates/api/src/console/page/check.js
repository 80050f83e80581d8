// A report: whether the cluster is ready for the next failure. It can be printed.

import { ask, get } from "./api.js";
import { lacking, may } from "./dialog.js";
import { command, count, h, icon, note, some, words } from "./dom.js";
import { moment } from "./time.js";

const GRADES = { good: "info", unknown: "off", warning: "warning", bad: "error" };

const VALIDATE_MS = 120_000;

export function check(_, redraw) {
  /** What 'wolfpack validate' found on the node that serves this page, and how far that is. */
  let machine = [];
  let progress = () => null;

  async function validate(node) {
    progress = () => note("busy", `Checking node ${node} …`);
    redraw();
    try {
      const { findings } = await ask("GET", "/console/validate", undefined, { patience_ms: VALIDATE_MS });
      machine = findings.map((f) => ({ ...f, about: `Node ${node}: ${f.about}` }));
      progress = () => note("info", `The report above includes node ${node}.`);
    } catch (problem) {
      progress = () => note("error", words(problem.message), words(problem.advice));
    }
    redraw();
  }

  function offer(screen) {
    if (!may(screen, "operator")) return h("p", { className: "soft" }, lacking(screen, "operator"));
    const button = { type: "button", "data-key": "validate", onclick: () => validate(screen.seen_by) };
    return h("div", { className: "row" }, h("button", button, `Check node ${screen.seen_by}`));
  }

  async function draw(screen) {
    const { findings: cluster, at_us } = await get("/console/check");
    const findings = [...cluster, ...machine];
    const topics = Map.groupBy(findings, (f) => f.about);
    const number = (grade) => findings.filter((f) => f.grade === grade).length;
    const [bad, warnings] = [number("bad"), number("warning")];
    const doubted = screen.groups.filter((g) => g.verdict?.grade === "doubtful").map((g) => g.name);
    const tone = bad ? "error" : warnings || doubted.length ? "warning" : "info";
    const verdict = bad
      ? `Not ready: ${count(bad, "serious finding")}`
      : doubted.length
        ? `Doubtful: ${some(doubted)} might not fail over`
        : warnings
          ? `Ready, with ${count(warnings, "warning")}`
          : "Ready for the next failure";
    return [
      h(
        "section",
        { className: `verdict ${tone}` },
        icon(tone),
        h(
          "div",
          {},
          h("h1", {}, verdict),
          h("p", {}, `Cluster ${screen.cluster ?? ""}, seen by ${screen.seen_by}, `, moment(at_us)),
        ),
        h("div", { className: "steps" }, h("button", { type: "button", onclick: () => print() }, "Print")),
      ),
      [...topics].map(([about, all]) =>
        h(
          "section",
          { className: "card", "data-key": about, "aria-label": about },
          h("h2", {}, about),
          h("ul", { className: "findings" }, all.map(finding)),
        ),
      ),
      h(
        "section",
        { className: "card stack", "aria-labelledby": "machines" },
        h("h2", { id: "machines" }, "The machines themselves"),
        h(
          "p",
          {},
          "Kernel, clock, packet filter, disks and units are checked on each machine: in its own console, or there as root.",
        ),
        offer(screen),
        h("div", { "aria-live": "polite" }, progress()),
        command("wolfpack validate"),
      ),
    ];
  }

  return { title: "Check", draw };
}

function finding({ grade, what, advice }) {
  const tone = GRADES[grade] ?? "off";
  return h(
    "li",
    { className: tone },
    icon(tone),
    h(
      "div",
      { className: "text" },
      h("span", { className: "visually-hidden" }, `${grade}: `),
      h("span", {}, words(what)),
      advice && h("p", { className: "soft" }, words(advice)),
    ),
  );
}
