// The first screen: what is wrong, why, and the next step. Gravest first, for somebody who has five seconds.

import { groupActions, steps } from "./actions.js";
import { get, part } from "./api.js";
import { offer } from "./dialog.js";
import { command, count, h, icon, note, quoted, sentence, some, state, words } from "./dom.js";
import { links } from "./elsewhere.js";
import { silenced, silencing } from "./silences.js";
import { bar, figures, late } from "./stages.js";
import { lasting, moment, since, span } from "./time.js";
import { plain, spelled } from "./wording.js";

/** Groups that are shown without being asked for. */
const MANY = 50;
/** From so many on they can be searched. */
const SEARCHED = 12;
const order = new Intl.Collator(undefined, { numeric: true });

export function overview(_, redraw) {
  // What is not needed in the first moment comes after it.
  let later = { losses: undefined, last: undefined };
  let asked = "";
  let all = false;
  let wanted = "";

  async function more(screen) {
    const version = JSON.stringify([
      // `since_us` follows the events, which may come from another node a moment after the state.
      screen.groups.map((g) => [g.owner, g.state, g.since_us, g.verdict?.grade]),
      screen.nodes,
      screen.networks,
      screen.witness,
      screen.quorum,
      screen.mirrors.map((m) => m.health),
    ]);
    if (version === asked) return;
    asked = version;
    const [losses, last] = await Promise.all([get("/console/losses"), get("/v1/incidents?limit=1")]);
    if (version !== asked) return;
    later = { losses: losses.losses, last: last.incidents[0] };
    redraw();
  }

  const draw = (screen) => {
    more(screen).catch(() => (asked = ""));
    return [
      verdict(screen),
      h(
        "section",
        { className: "stack", "aria-label": "Open problems", hidden: !screen.problems.length },
        screen.problems.map((p) => problem(p, screen)),
      ),
      h(
        "div",
        { className: "columns" },
        groups(screen),
        h("div", { className: "stack" }, parts(screen, later.losses), failover(later.last)),
      ),
    ];
  };

  function groups(screen) {
    const knows = screen.quorum?.holds !== false;
    const fitting = screen.groups.filter((g) => g.name.toLowerCase().includes(wanted));
    // What needs a look comes first; the rest by name.
    fitting.sort((a, b) => a.well - b.well || order.compare(a.name, b.name));
    const shown = all ? fitting : fitting.slice(0, MANY);
    const rest = fitting.length - shown.length;
    const serving = screen.groups.filter((g) => g.serves).length;
    const find = (event) => {
      wanted = event.target.value.trim().toLowerCase();
      redraw();
    };
    const show = () => {
      all = true;
      redraw();
    };
    return h(
      "section",
      { className: "card", "aria-labelledby": "groups" },
      h(
        "header",
        {},
        h("h2", { id: "groups" }, "Groups"),
        h(
          "small",
          {},
          knows ? `${serving} of ${screen.groups.length} serve` : "As they were before the quorum was lost",
        ),
      ),
      screen.groups.length > SEARCHED &&
        h("input", {
          type: "search",
          "aria-label": "Find a group",
          placeholder: "Find a group",
          oninput: find,
        }),
      screen.groups.length === 0 &&
        note(
          "off",
          "There are no groups yet.",
          h("a", { className: "plain-link", href: "#/create" }, "Create the first one"),
        ),
      h(
        "ul",
        { className: "list groups" },
        shown.map((g) => row(g, screen, knows)),
      ),
      rest > 0 && h("button", { className: "plain", type: "button", onclick: show }, `Show ${rest} more`),
    );
  }

  return { title: "Overview", draw };
}

function verdict(screen) {
  const { severity, text, since_us } = screen.verdict;
  const ask = screen.quorum?.holds === false ? links(screen) : [];
  return h(
    "section",
    { className: `verdict ${severity}` },
    icon(severity),
    h(
      "div",
      {},
      // Only this is read out when it changes: the time beside it always does.
      h("h1", { "aria-live": "polite" }, text),
      since_us && h("p", {}, since(since_us)),
    ),
    ask.length > 0 && h("div", { className: "steps" }, ask),
  );
}

function problem(p, screen) {
  // What is so, and what is said of it.
  const [what, ...why] = p.what.split(/: (.*)/s).filter(Boolean);
  return h(
    "article",
    { className: `problem ${p.severity}`, "data-key": p.id },
    icon(p.severity),
    h(
      "div",
      { className: "text" },
      h("h2", {}, h("span", { className: "visually-hidden" }, `${p.severity}: `), words(what)),
      why.map((line) => h("p", { className: "why" }, words(line))),
      h("p", {}, words(p.advice), " ", inManual(p)),
      p.silence && h("small", {}, silenced(p.silence)),
      p.since_us && h("small", {}, since(p.since_us)),
    ),
    h("div", { className: "steps" }, remedies(p, screen), silencing(screen, p)),
  );
}

/** @type {(problem: {code: string}) => HTMLElement} */
const inManual = ({ code }) =>
  h(
    "a",
    { href: `/manual/problems.html#${code}`, target: "_blank" },
    "Manual",
    h("span", { className: "visually-hidden" }, ` on ${code}`),
  );

/** The commands that the advice asks for come first, and replace those that only show the problem again. */
function remedies(p, screen) {
  const offered = p.actions.map((action) => spelled(action.map(quoted).join(" ")));
  const asked = [...p.advice.matchAll(/\b(?:run|by) '(.+?)'(?=[ ,;.]|$)/g)].map(([, line]) => line);
  const own = asked.filter((line) => !offered.includes(line));
  const helps = (action) => action[0] !== "role" || asked.includes(`wolfpack ${action.join(" ")}`);
  return [own.map(command), steps(screen, p.actions.filter(helps))];
}

function row(g, screen, knows) {
  const where = g.moving_to ? `${g.owner} → ${g.moving_to}` : (g.owner ?? g.instances ?? "no node");
  const failed = g.not_online.filter(([, is]) => is === "failed").map(([name]) => name);
  const why = failed.length ? `failed: ${some(failed)}` : plain(g.because);
  const [first] = groupActions(g);
  const bad = g.state === "pending" || (g.state === "online" && g.moving_to) ? "busy" : "error";
  const tone = g.well ? (g.state === "offline" ? "off" : undefined) : bad;
  return h(
    "li",
    { "data-key": g.name },
    h("span", { className: "name" }, h("a", { href: `#/group/${part(g.name)}` }, g.name)),
    knows ? state(g.state, tone) : state("unknown"),
    h("span", { className: "where" }, knows ? `on ${where}` : `was on ${where}`),
    h("div", { className: "act" }, knows && !(g.instances && first.danger) && offer(screen, first)),
    h("small", { className: "why text" }, lasting(g.since_us), why),
    knows && outlook(g, screen),
  );
}

const GRADES = { proved: "info", expected: "info", doubtful: "warning", "would-fail": "error" };

/** Whether the group serves now, where, and whether it would after the worst single failure. */
function outlook(g, screen) {
  const at = g.addresses.length ? ` at ${some(g.addresses)}` : "";
  const missed = g.wanted === "online" ? "error" : "off";
  const [tone, does] = !g.serves ? [missed, "Does not serve"] : g.unwell ? ["warning", "May not serve"] : ["info", "Serves"];
  const parts = [h("span", { className: `state ${tone}` }, icon(tone), `${does}${at}`)];
  if (g.verdict) {
    const { grade, evidence, scenario } = g.verdict;
    const [{ what, at_us }] = evidence;
    const age = at_us ? `, ${span(Math.max(screen.now_us - at_us, 0))} ago` : "";
    const lost = scenario.node ? `node ${scenario.node}` : "the witness";
    parts.push(
      h("span", { className: `state ${GRADES[grade]}` }, icon(GRADES[grade]), `Failover: ${grade.replace("-", " ")}`),
      h("small", { className: "text" }, `If ${lost} fails: ${plain(what)}${age}`),
    );
  }
  return h("div", { className: "outlook" }, parts);
}

/** Nodes, witness, networks and disks, each with what its loss would mean now. */
function parts(screen, losses = []) {
  const knows = screen.quorum?.holds !== false;
  const loss = (kind, name) => {
    const known = knows && losses.find((l) => l.kind === kind && l.name === name);
    return (
      known &&
      h(
        "small",
        { className: `loss ${known.severity}` },
        h("span", { className: "text" }, h("b", {}, "If it fails: "), known.what),
      )
    );
  };
  const line = (key, is, name, about, below) =>
    h(
      "li",
      { "data-key": key },
      state(is),
      h("span", { className: "name" }, name),
      h("small", {}, about),
      below,
    );
  const nodes = screen.nodes.map((n) => {
    const is = n.silent || (!knows && n.name !== screen.seen_by) ? "no contact" : n.state;
    const link = h("a", { href: `#/node/${part(n.name)}` }, n.name);
    const runs = knows && n.runs.length ? count(n.runs.length, "group") : "";
    return line(`node ${n.name}`, is, link, runs, loss("node", n.name));
  });
  const witness = screen.witness;
  const networks = screen.networks.map((n) =>
    line(
      `network ${n.name}`,
      n.state === "unavailable" ? "no peer" : (n.state ?? "unknown"),
      `Network ${n.name}`,
      "",
      loss("network", n.name),
    ),
  );
  const { disks, quorum: q } = screen;
  const within = disks?.missing.length
    ? disks.missing.map((what) =>
        h("small", { className: "loss warning" }, h("span", { className: "text" }, sentence(what))),
      )
    : h("small", { className: "loss info" }, "Every node that may need one reaches it.");
  return h(
    "section",
    { className: "card", "aria-labelledby": "parts" },
    h(
      "header",
      {},
      h("h2", { id: "parts" }, "Nodes and what they share"),
      q &&
        h(
          "a",
          { className: "plain-link", href: "#/quorum" },
          `${q.have} of ${q.total} votes, ${q.needed} needed`,
        ),
    ),
    h(
      "ul",
      { className: "list parts" },
      nodes,
      witness && line("witness", witness.works ? "up" : "down", "Witness", "", loss("witness", "")),
      networks,
      knows &&
        disks &&
        line("disks", disks.missing.length ? "partial" : "up", count(disks.count, "shared disk"), "", within),
      screen.mirrors.map(mirror),
    ),
  );
}

/** A mirrored disk, and on how many copies its data rests. */
function mirror(m) {
  const barred = (c) => ["failed", "missing"].includes(c.state) || c.in_doubt || (c.silent && !c.primary);
  const good = m.copies.filter((c) => c.good && c.up && !barred(c));
  const where = good.map((c) => c.node).join(" and ");
  const [severity, what] = [
    ["error", "No copy can serve."],
    ["warning", `Only the copy on ${where} can serve.`],
    ["info", `The copies on ${where} can serve.`],
  ][good.length];
  const tones = { "in-sync": "info", new: "busy", syncing: "busy", degraded: "warning" };
  return h(
    "li",
    { "data-key": `mirror ${m.name}` },
    state(m.health, tones[m.health] ?? "error"),
    h("span", { className: "name" }, `Mirrored disk ${m.name}`),
    h("small", {}, m.health === "in-sync" ? "" : m.summary),
    m.health !== "new" &&
      h("small", { className: `loss ${severity}` }, h("span", { className: "text" }, what)),
  );
}

function failover(incident) {
  if (!incident) return null;
  return h(
    "section",
    { className: "card", "aria-labelledby": "last" },
    h(
      "header",
      {},
      h("h2", { id: "last" }, incident.planned ? "Last move" : incident.failures && !incident.until_owner ? "Last failure" : "Last failover"),
      h("small", {}, moment(incident.from_us)),
    ),
    h(
      "p",
      { className: "text" },
      h(
        "a",
        { href: `#/incidents/${incident.from_us}` },
        `${some(incident.groups)}: ${incident.lasts ? "still down" : `${span(incident.took_ms * 1000)} in all`}`,
      ),
    ),
    bar(incident.stages),
    figures(incident),
    late(incident.until_owner) && note("warning", "It took longer than the configured times allow."),
  );
}
