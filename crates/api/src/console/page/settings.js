// Settings of a group, resource or node: the cluster tries each change while one types, and says what is wrong.

import { ask, get, getTagged, part } from "./api.js";
import { lacking, may, same } from "./dialog.js";
import { fill, h, note, quoted, refusal } from "./dom.js";
import { field, labelled, matters, read, written } from "./fields.js";

const PAUSE_MS = 350;

/** Of the settings that all objects of a kind have, those that are shown first. */
const FIRST = ["preferred", "failback", "priority", "depends_on", "site", "capacity"];

const text = (name, doc, more) => ({ name, doc, value: "text", ...more });
const choice = (name, all, doc) => ({ name, doc, value: { choice: all }, required: true });

/** The settings that `group set`, `resource set` and `node set` take. Maintenance has a button. */
export const SETTINGS = {
  group: [
    text("preferred", "Nodes that should run it, the best first, with commas between them.", {
      label: "Preferred owners",
    }),
    text(
      "priority",
      "0 to 3000: higher ones are placed first. 0: it is not started by itself after a failure.",
    ),
    text(
      "failover_threshold",
      "Moves because of failures within the period, before it pauses between moves. auto: one for each other node.",
    ),
    text("failover_period_hours", "The time after which a failure no longer counts."),
    text(
      "failback",
      "Whether it returns to a better preferred owner: prevent, immediate, or hours such as 22-6.",
    ),
    text("failback_limit", "Returns within the failover period, after which it stays."),
    text("patience_ms", "How long its owner may be silent before it moves, or auto."),
    text("anti_affinity", "Groups that share a class are kept on different nodes.", {
      label: "Anti-affinity classes",
    }),
    text("after", "Groups that must be online before this one starts.", { label: "Starts after" }),
    text("every", "The nodes on which it runs at the same time, or all.", { label: "Runs on" }),
    text("needs", "Groups on several nodes that must be online on this one's node."),
    text(
      "start_wait_s",
      "After a stop of the whole cluster: how long it waits for its best preferred owner.",
    ),
  ],
  resource: [
    text("possible_owners", "Nodes that can run it; none chosen: all."),
    text("depends_on", "Resources of the group that must be online first."),
    choice(
      "restart_action",
      ["none", "restart", "failover"],
      "After a failure: nothing; restarts only; restarts, then the group moves.",
    ),
    text("restart_threshold", "Restarts within the period; the next failure is final."),
    text("restart_period_ms", "The period in which restarts are counted."),
    text("restart_delay_ms", "The pause before a restart."),
    text("retry_period_ms", "The longest pause before it is tried again after its last failure, or never."),
    text("looks_alive_ms", "The period of quick health checks."),
    text("is_alive_ms", "The period of thorough health checks."),
    text("pending_timeout_ms", "The time that it has to come online or go offline."),
    text("weight", "Its load, in the unit of the nodes' capacity."),
  ],
  node: [
    text("site", "Where it stands: groups prefer their own site."),
    text("capacity", "The load that it can carry, in the unit of the resources' weights; any: no limit."),
  ],
};

/** What is set now: the object as the API tells it, as pairs of names and texts. */
const values = (object) => ({
  ...object.policy,
  ...object.properties,
  ...(object.depends_on && { depends_on: object.depends_on.join(",") }),
});

/** A form for the settings of an object. `own`: the properties of a resource's type; `done`: when it is to be closed. */
export async function settings(screen, kind, name, own, done) {
  const path = `/v1/${kind}s/${part(name)}`;
  const { value: object, tag } = await getTagged(path);
  const is = values(object);
  const inputs = (properties) =>
    properties.map((property) => {
      const now = written(property.name, is[property.name] ?? "");
      return { property, now, input: field(property, { now }) };
    });
  const siblings = object.group ? (await get(`/v1/resources?group=${part(object.group)}`)).resources : [];
  const lists = {
    depends_on: siblings.map((r) => r.name).filter((other) => other !== name),
    possible_owners: screen.nodes.map((n) => n.name),
  };
  const common = SETTINGS[kind]
    .filter((p) => (p.name !== "every" || is.every) && lists[p.name]?.length !== 0)
    .map((p) => (lists[p.name] ? { ...p, value: { several: lists[p.name] } } : p));
  const isFirst = (p) => (own.includes(p) ? matters(p) || Boolean(is[p.name]) : FIRST.includes(p.name));
  const [first, second] = [true, false].map((yes) =>
    inputs([...own, ...common].filter((p) => isFirst(p) === yes)),
  );
  const drawn = (all) =>
    h(
      "div",
      { className: "fields" },
      all.map(({ property, input }) => labelled(property, input)),
    );

  const changed = () =>
    Object.fromEntries(
      [...first, ...second]
        .filter(({ input, now }) => read(input).trim() !== now)
        .map(({ property, input }) => [property.name, read(input).trim()]),
    );
  const line = (set) => {
    const flag = ([key, value]) =>
      own.some((p) => p.name === key)
        ? ` --set ${quoted(`${key}=${value}`)}`
        : ` --${key.replaceAll("_", "-")} ${quoted(value)}`;
    return `wolfpack ${kind} set ${quoted(name)}${Object.entries(set).map(flag).join("")}`;
  };

  const said = h("div", { className: "stack", "aria-live": "polite" });
  const save = h("button", { className: "main", disabled: true }, "Save");
  const allowed = may(screen, "administrator");
  let timer;
  let asked = 0;

  async function check() {
    const [mine, set] = [++asked, changed()];
    if (!Object.keys(set).length) return fill(said, []);
    if (!allowed) return fill(said, same(line(set)));
    let problem;
    await ask("PATCH", `${path}?dry_run=true`, set, { tag }).catch((p) => (problem = p));
    if (mine !== asked) return;
    save.disabled = Boolean(problem);
    fill(
      said,
      problem ? [refusal(problem)] : [note("info", "The cluster accepts this."), ...same(line(set))],
    );
  }
  const typed = () => {
    save.disabled = true;
    clearTimeout(timer);
    timer = setTimeout(check, PAUSE_MS);
  };
  async function keep(event) {
    event.preventDefault();
    if (save.disabled) return;
    save.disabled = true;
    try {
      await ask("PATCH", path, changed(), { tag });
      done();
    } catch (problem) {
      fill(said, [refusal(problem)]);
    }
  }

  return h(
    "form",
    { className: "card stack", "data-key": `settings-${kind}-${name}`, oninput: typed, onsubmit: keep },
    h("h2", { className: "text" }, `Settings of ${kind} '${name}'`),
    !allowed && note("warning", lacking(screen, "administrator"), "You can try values and copy the command."),
    drawn(first),
    second.length > 0 && h("details", {}, h("summary", {}, "More settings"), drawn(second)),
    own.length > 0 && h("small", {}, "Most properties of its type apply from its next start."),
    said,
    h("div", { className: "row end" }, h("button", { type: "button", onclick: done }, "Cancel"), save),
  );
}
