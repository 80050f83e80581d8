// What can be done: each action with its right, its forecast, and the command that does the same.

import { get, part } from "./api.js";
import { offer } from "./dialog.js";
import { command, h, quoted } from "./dom.js";
import { needed } from "./form.js";
import { span } from "./time.js";
import { spelled } from "./wording.js";

const post = (path, line, rest) => ({
  method: "POST",
  right: "operator",
  path,
  command: spelled(line),
  ...rest,
});

async function startsOn(name) {
  const { last_start_us } = await get(`/console/last-start?group=${part(name)}`);
  return last_start_us ? [`Its last start took ${span(last_start_us)}.`] : [];
}

/** @param {string} name */
async function neededBy(name) {
  const { groups } = await get("/v1/groups");
  return groups.filter((g) => g.needs?.includes(name)).map((g) => `Group '${g.name}' needs it, and stops too.`);
}

const group = (verb, name, rest) =>
  post(`/v1/groups/${part(name)}/${verb}`, `group ${verb} ${quoted(name)}`, {
    about: `group ${name}`,
    ...rest,
  });
const cluster = (verb, rest) => ({
  ...post(`/v1/cluster/${verb}`, `cluster ${verb}`, { about: "the whole cluster" }),
  right: "administrator",
  ...rest,
});
const resource = (verb, name, rest) =>
  post(`/v1/resources/${part(name)}/${verb}`, `resource ${verb} ${quoted(name)}`, {
    about: `resource ${name}`,
    ...rest,
  });
const node = (verb, name, rest) =>
  post(`/v1/nodes/${part(name)}/${verb}`, `node ${verb} ${quoted(name)}`, { about: `node ${name}`, ...rest });

/** Off, and on again. What was begun is ended by this page: so it says what is left if it cannot. */
const restart = (kind, name, forecast) => {
  const [off, on] = [ACTIONS[`${kind} offline`](name), ACTIONS[`${kind} online`](name)];
  return {
    ...off,
    then: [on],
    command: `${off.command} --wait && ${on.command} --wait`,
    label: "Restart",
    title: `Restart ${kind} '${name}'`,
    forecast: async () => [
      ...(await forecast(name)),
      "If this page loses contact meanwhile, it may stay offline.",
    ],
  };
};

/** By the words of their commands: a next step that names one of these becomes a button. */
const ACTIONS = {
  "group online": (name) =>
    group("online", name, {
      label: "Bring online",
      title: `Bring group '${name}' online`,
      forecast: () => startsOn(name),
    }),
  "group offline": (name) =>
    group("offline", name, {
      label: "Take offline",
      title: `Take group '${name}' offline`,
      danger: true,
      forecast: async () => [
        "All its resources stop. Clients are without it until somebody brings it online again.",
        ...(await neededBy(name)),
      ],
    }),
  "group move": (name, from) =>
    group("move", name, {
      label: "Move",
      title: `Move group '${name}'`,
      destinations: true,
      from,
      forecast: (to) => moving(name, to),
    }),
  "group restart": (name) =>
    restart("group", name, async () => [
      "All its resources stop and start again, on the same node.",
      ...(await startsOn(name)),
    ]),
  "group delete": (name) => ({
    ...group("delete", name),
    method: "DELETE",
    right: "administrator",
    path: `/v1/groups/${part(name)}`,
    label: "Delete",
    title: `Delete group '${name}'`,
    danger: true,
    leads: "#/",
    forecast: async () => ["The cluster forgets the group and its settings."],
  }),
  "resource online": (name) =>
    resource("online", name, {
      label: "Bring online",
      title: `Bring resource '${name}' online`,
      forecast: async () => ["What it depends on comes online first."],
    }),
  "resource offline": (name) =>
    resource("offline", name, {
      label: "Take offline",
      title: `Take resource '${name}' offline`,
      danger: true,
      forecast: async () => [
        "What depends on it goes offline first. It stays offline until somebody brings it online.",
      ],
    }),
  "resource restart": (name) =>
    restart("resource", name, async () => ["What depends on it stops and starts again with it."]),
  "resource fail": (name) =>
    resource("fail", name, {
      right: "administrator",
      label: "Test a failure",
      title: `Make resource '${name}' fail`,
      danger: true,
      forecast: async () => [
        "The cluster acts as if it had failed: it starts it again, or moves the group. Clients may notice.",
      ],
    }),
  "resource delete": (name) => ({
    ...resource("delete", name),
    method: "DELETE",
    right: "administrator",
    path: `/v1/resources/${part(name)}`,
    label: "Delete",
    title: `Delete resource '${name}'`,
    danger: true,
    forecast: async () => ["The cluster forgets the resource and its settings. Data on disks stays."],
  }),
  "node pause": (name) => ({
    ...node("pause", name),
    command: `wolfpack node drain ${quoted(name)}`,
    label: "Pause and drain",
    title: `Pause node '${name}'`,
    body: { drain: true },
    forecast: () => draining(name, "It gets no groups until its pause ends."),
  }),
  "node resume": (name) =>
    node("resume", name, {
      label: "Resume",
      title: `End the pause of node '${name}'`,
      forecast: async () => ["The node can take groups again."],
    }),
  "node evict": (name) =>
    node("evict", name, {
      right: "administrator",
      label: "Evict",
      title: `Remove node '${name}' from the cluster`,
      danger: true,
      forecast: () =>
        draining(name, "It has no vote any more. It still has the keys: run 'wolfpack key rotate' then."),
    }),
  "node add": (name) =>
    node("add", name, {
      right: "administrator",
      label: "Permit to return",
      title: `Permit node '${name}' to return`,
      forecast: async () => ["It joins with a new copy of the database as soon as its service starts."],
    }),
};

/** Of the cluster as a whole. */
export const whole = {
  upgrade: cluster("upgrade", {
    label: "Complete the upgrade",
    title: "Use the new functional level",
    forecast: async () => [
      "All nodes use the new functional level. Afterwards no node can return to the former release.",
    ],
  }),
  shutdown: cluster("shutdown", {
    command: "wolfpack cluster shutdown --yes",
    label: "Shut down",
    title: "Shut down the whole cluster",
    danger: true,
    forecast: async () => [
      "All groups go offline, and the cluster service stops on all nodes. This console then shows nothing.",
      "To start it again, run 'systemctl start wolfpackd' on each node.",
    ],
    outcome:
      "The shutdown has begun. This console cannot tell its end from a fault: before you cut the power, run 'wolfpack cluster shutdown --yes --wait' on a node.",
  }),
};

/** Maintenance of the `cluster`, or of a `group`, `resource` or `node`: on or off. */
export function maintenance(kind, name, now) {
  const all = kind === "cluster";
  const whom = all ? "the whole cluster" : `${kind} '${name}'`;
  const forecast = now
    ? "The cluster acts on failures again."
    : "Everything keeps running. Failures are reported, but only commands start, stop or move anything.";
  return {
    method: "PATCH",
    right: "operator",
    path: all ? "/v1/cluster" : `/v1/${kind}s/${part(name)}`,
    body: { maintenance: !now },
    command: `wolfpack ${kind} set ${all ? "" : `${quoted(name)} `}--maintenance ${now ? "no" : "yes"}`,
    forecast: async () => [forecast],
    about: all ? "the whole cluster" : `${kind} ${name}`,
    label: now ? "End maintenance" : "Maintenance",
    title: `${now ? "End maintenance" : "Maintenance"} of ${whom}`,
  };
}

/** Stops a group, and deletes it with its resources: each one before those that it depends on.
 * @param {string} name */
export function deletion(name, resources) {
  if (!resources.length) return ACTIONS["group delete"](name);
  const ordered = new Set();
  const visit = (one) => {
    if (ordered.has(one)) return;
    resources
      .filter((r) => r.depends_on.flatMap((term) => term.split("|")).includes(one))
      .forEach((r) => visit(r.name));
    ordered.add(one);
  };
  resources.forEach((r) => visit(r.name));
  const [off, last] = [ACTIONS["group offline"](name), ACTIONS["group delete"](name)];
  const then = [...[...ordered].map((one) => ACTIONS["resource delete"](one)), last];
  return {
    ...last,
    method: off.method,
    path: off.path,
    then,
    command: [`${off.command} --wait`, ...then.map((step) => step.command)].join("\n"),
    forecast: async () => [
      "All its resources stop, and the cluster forgets them and the group. Data on disks stays.",
    ],
  };
}

/** @type {(kind: string, name: string) => import("./form.js").Form} */
export const renaming = (kind, name) => ({
  label: "Rename",
  title: `Rename ${kind} '${name}'`,
  fields: [needed("name", "New name")],
  request: (body) => ({
    path: `/v1/${kind}s/${part(name)}/rename`,
    body,
    command: `wolfpack ${kind} rename ${quoted(name)} ${quoted(body.name)}`,
  }),
  done() {
    if (kind === "group") location.hash = "#/groups";
  },
});

/** `now`: where a group is. */
export const action = (words, name, now) => ACTIONS[words](name, now);

/** What a command would do here; nothing for one that is for a shell.
 * @param {string[]} words */
function known([kind, verb, name, ...more]) {
  if (verb === "set") return maintenance(kind, name, true);
  if (kind === "cluster") return whole[verb];
  return name && !more.length && ACTIONS[`${kind} ${verb}`]?.(name);
}

/** The actions of a problem: a button where it can be done here, a link to the details, else a command to copy.
 * @param {string[][]} actions */
export function steps(screen, actions) {
  return actions.map((words) => {
    const [verb, kind, name] = words;
    const line = spelled(words.map(quoted).join(" "));
    const link = (address, label, about) =>
      h(
        "a",
        { className: "button", href: address, "data-key": line },
        label,
        about && h("span", { className: "visually-hidden" }, ` of ${about}`),
      );
    if (verb === "why" && (kind === "group" || kind === "node"))
      return link(`#/${kind}/${part(name)}`, "Details", `${kind} ${name}`);
    if (verb === "quorum" && kind === "explain") return link("#/quorum", "Quorum");
    const action = known(words);
    return action ? offer(screen, action) : command(line);
  });
}

/** What a group in this state is most likely to need, first. */
export function groupActions(group) {
  const all = {
    online: ["group move", "group offline", "group restart"],
    offline: ["group online", "group move"],
    pending: ["group move", "group offline"],
  };
  return (all[group.state] ?? ["group online", "group move", "group offline"])
    .filter((words) => !group.instances || !["group move", "group restart"].includes(words))
    .map((words) => action(words, group.name, group.owner));
}

async function moving(name, to) {
  const query = to ? `&to=${part(to)}` : "";
  const forecast = await get(`/v1/what-if?group=${part(name)}${query}`);
  const move = forecast.moves.find((m) => m.group === name);
  if (!move) return ["Nothing would move."];
  const goes = `It goes from ${move.from ?? "no node"} to ${move.to}: ${move.decision.because}.`;
  const rejected = Object.entries(move.decision.rejected)
    .filter(([node]) => node !== move.from)
    .map(([node, why]) => `Not to ${node}: ${why}.`);
  const stops = forecast.guest
    ? [forecast.guest]
    : [`Clients are without it while it stops there and starts on ${move.to}.`, ...(await startsOn(name))];
  const outage = move.online ? stops : ["It is offline and stays so."];
  const others = Object.entries(forecast.preempted ?? {}).map(
    ([group, by]) => `Group '${group}' goes offline to make room for '${by}'.`,
  );
  return [
    goes,
    ...outage,
    ...others,
    ...forecast.unready.map((what) => `But ${what}.`),
    ...(to ? [] : rejected),
  ];
}

/** `after`: what is so at the end. */
async function draining(name, after) {
  const forecast = await get(`/v1/what-if?node=${part(name)}`);
  const moves = forecast.moves.map((m) => `Group '${m.group}' goes to ${m.to}.`);
  const stay = Object.keys(forecast.stranded).map(
    (group) => `Group '${group}' has no other node: it keeps this one from being drained.`,
  );
  const reduced = Object.entries(forecast.reduced ?? {}).map(
    ([name, nodes]) => `Group '${name}' keeps running on ${nodes.join(", ")}.`,
  );
  const all = [...moves, ...reduced, ...stay];
  return [...(all.length ? all : ["No group runs there: nothing moves."]), after];
}
