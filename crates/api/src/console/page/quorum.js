// The cluster as a whole: who counts, what is needed, and what another quorum would come to before it is set.

import { maintenance, whole } from "./actions.js";
import { ask, get, LONG_MS } from "./api.js";
import { inShell } from "./cards.js";
import { lacking, may, offer, same } from "./dialog.js";
import { count, fill, h, held, note, quoted, state, stateOf, words } from "./dom.js";

const PAUSE_MS = 350;
/** A new witness is prepared and tried first. */
const CHANGE_MS = 60_000;
const TYPES = [
  ["majority", "Majority of the nodes: for three or more"],
  ["node-and-disk", "Nodes and a witness disk: for two, or an even number"],
  ["node-and-share", "Nodes and a file share"],
  ["disk", "The witness disk alone"],
  ["local", "This node alone"],
];

export function quorum(_, redraw) {
  let form;
  let changed = false;
  const done = () => {
    form = undefined;
    changed = true;
    redraw();
  };

  async function draw(screen) {
    const [{ quorum: q, lines }, cluster] = await Promise.all([get("/v1/quorum"), get("/v1/cluster")]);
    form ??= change(q, screen, done);
    return [
      h(
        "section",
        { className: "card stack" },
        h("div", { className: "row" }, h("h1", { className: "text" }, `Cluster ${screen.cluster ?? ""}`)),
        h(
          "div",
          { className: "row" },
          [
            cluster.next_protocol && whole.upgrade,
            maintenance("cluster", "", cluster.policy.maintenance === "yes"),
            whole.shutdown,
          ].map((a) => a && offer(screen, a)),
        ),
      ),
      h(
        "div",
        { className: "columns" },
        votes(q, lines, screen),
        h("div", { className: "stack" }, changed && note("info", "The quorum is changed."), held(form)),
      ),
      inShell({
        "Back up the cluster's database": "wolfpack database backup FILE",
        "Restore it": "wolfpack database restore FILE",
        "Go on without quorum, once the other nodes are switched off": "wolfpack quorum force --dead NODE",
      }),
    ];
  }

  return { title: "Cluster", draw };
}

function votes(q, lines, screen) {
  const here = (name) => stateOf(screen.nodes.find((n) => n.name === name) ?? { unknown: true });
  const line = (is, name, number) =>
    h(
      "li",
      { className: "row", "data-key": name },
      state(is),
      h("span", { className: "name text" }, name),
      h("small", {}, count(number, "vote")),
    );
  const needed = Math.floor(q.total / 2) + 1;
  return h(
    "section",
    { className: "card stack", "aria-labelledby": "votes" },
    h(
      "div",
      { className: "row" },
      h("h2", { id: "votes" }, "Quorum"),
      state(q.has_quorum ? "holds" : "lost", q.has_quorum ? "info" : "error"),
    ),
    h("p", {}, `${q.have} of ${count(q.total, "vote")} are here, ${needed} are needed.`),
    h(
      "ul",
      { className: "list" },
      Object.entries(q.votes).map(([name, number]) => line(here(name), name, number)),
      q.witness && line(q.witness_fails ? "down" : "up", `Witness ${q.witness}`, q.witness_votes),
    ),
    lines.map((one) => h("p", { className: "soft text" }, words(one))),
  );
}

/** `done`: called when it is changed. */
function change(q, screen, done) {
  const select = (name, options, value) =>
    h(
      "select",
      { name },
      options.map(([key, text]) => h("option", { value: key, selected: key === value }, text)),
    );
  const type = select("type", TYPES, q.kind);
  const witness = h("input", {
    name: "witness",
    value: q.witness ?? "",
    autocomplete: "off",
    spellcheck: "false",
  });
  const lost = [
    ["", "As it is"],
    ["true", "Lose their votes until they return"],
    ["false", "Keep their votes"],
  ];
  const dynamic = select("dynamic", lost, "");
  const weights = Object.entries(q.votes).map(([name, number]) => [
    name,
    number,
    h("input", { type: "number", min: "0", max: "9", value: String(number), name: `votes-${name}` }),
  ]);
  const said = h("div", { className: "stack", "aria-live": "polite" });
  const go = h("button", { className: "main", disabled: true }, "Change the quorum");
  const allowed = may(screen, "administrator");

  /** Only what is to be another than now. */
  const wanted = () => {
    const set = {};
    const place = witness.value.trim();
    if (type.value !== q.kind) set.type = type.value;
    if (place && place !== q.witness) set.witness = place;
    if (dynamic.value) set.dynamic = dynamic.value === "true";
    const other = weights.filter(([, number, input]) => input.value !== "" && Number(input.value) !== number);
    if (other.length)
      set.votes = Object.fromEntries(other.map(([name, , input]) => [name, Number(input.value)]));
    return set;
  };
  const line = (set) => {
    const flags = [
      set.type && ` --type ${set.type}`,
      set.witness && ` --witness ${quoted(set.witness)}`,
      ...Object.entries(set.votes ?? {}).map(([name, number]) => ` --votes ${quoted(name)}=${number}`),
      "dynamic" in set && ` --dynamic ${set.dynamic ? "yes" : "no"}`,
    ];
    return `wolfpack quorum set${flags.filter(Boolean).join("")}`;
  };
  const arithmetic = () => {
    if (type.value === "disk" || type.value === "local") return "";
    const nodes = weights.reduce((sum, [, , input]) => sum + Number(input.value), 0);
    const total = nodes + (type.value === "majority" ? 0 : Math.max(q.witness_votes, 1));
    const needed = Math.floor(total / 2) + 1;
    return `${count(total, "vote")} in all, ${needed} needed: ${count(total - needed, "vote")} may be lost at a time.`;
  };

  let timer;
  let asked = 0;
  async function check() {
    const [mine, set] = [++asked, wanted()];
    if (!Object.keys(set).length) return fill(said, []);
    if (!allowed) return fill(said, [note("off", arithmetic()), ...same(line(set))]);
    /** @type {import("./api.js").Problem} */
    let problem;
    await ask("PATCH", "/v1/quorum?dry_run=true", set, { patience_ms: LONG_MS }).catch((p) => (problem = p));
    if (mine !== asked) return;
    go.disabled = Boolean(problem);
    const verdict = problem
      ? note("error", words(problem.message), words(problem.advice))
      : note("info", "The cluster accepts this.", arithmetic());
    fill(said, [verdict, ...same(line(set))]);
  }
  const typed = () => {
    go.disabled = true;
    clearTimeout(timer);
    timer = setTimeout(check, PAUSE_MS);
  };
  async function make(event) {
    event.preventDefault();
    if (go.disabled) return;
    go.disabled = true;
    fill(said, [note("busy", "The cluster changes its quorum …")]);
    try {
      await ask("PATCH", "/v1/quorum", wanted(), { patience_ms: CHANGE_MS });
      done();
    } catch (problem) {
      fill(said, [note("error", words(problem.message), words(problem.advice))]);
    }
  }

  return h(
    "form",
    { className: "card stack", "data-key": "change", oninput: typed, onsubmit: make },
    h("h2", {}, "Change the quorum"),
    !allowed && note("warning", lacking(screen, "administrator"), "You can try values and copy the command."),
    h("label", {}, "What counts", type),
    h(
      "label",
      {},
      "Witness",
      witness,
      h("small", {}, "iscsi://host:port/iqn/lun, /dev/sdX or share:/directory"),
    ),
    h(
      "div",
      { className: "fields" },
      weights.map(([name, , input]) => h("label", {}, `Votes of ${name}`, input)),
    ),
    h("label", {}, "Lost nodes", dynamic),
    said,
    h("div", { className: "row end" }, go),
  );
}
