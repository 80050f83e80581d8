// The wizard: a form for each role file of the node, and the upkeep of groups that were made so.

import { get, part } from "./api.js";
import { card } from "./cards.js";
import { h, quoted } from "./dom.js";
import { label } from "./fields.js";
import { needed, oneOf, open, opener, optional } from "./form.js";
import { mirrorFields, mirrorOf, nodeNames } from "./storage.js";

const MIRROR = "a new mirror";

/** The disks and mirrors of the cluster that no resource uses.
 * @returns {Promise<string[]>} */
export async function freeDisks(screen) {
  const [{ disks }, { resources }] = await Promise.all(["/v1/disks", "/v1/resources"].map(get));
  const used = new Set(resources.map((r) => r.properties.disk));
  return [...disks, ...screen.mirrors].filter((d) => !used.has(d.name)).map((d) => d.name);
}

/** Puts the defaults of a role's parameters in place of their names. A detected one is not known yet.
 * @type {(role: any, text: string) => string} */
const withDefaults = (role, text) =>
  text.replace(/\$\{(\w+)\}/g, (whole, name) => {
    const parameter = role.parameters.find((p) => p.name === name);
    return parameter?.detected ? name.toUpperCase() : (parameter?.default ?? whole);
  });

const words = (text) => (text ?? "").split(/[\s,]+/).filter(Boolean);

/** @param {boolean} required */
function storageFields(screen, disks, required) {
  const known = { when: (v) => disks.includes(v.disk) };
  return [
    oneOf("disk", "Keep the data on", [MIRROR, ...disks], { required, default: "no disk" }),
    ...mirrorFields(screen, { when: (v) => v.disk === MIRROR }),
    oneOf("format", "Format it if it is blank", ["yes", "no"], { now: "no", ...known }),
    oneOf("existing", "If it has such data already", ["keep", "replace"], {
      required: false,
      default: "refuse",
      ...known,
    }),
  ];
}

const parameterFields = (role) =>
  role.parameters.map((p) =>
    p.default === null
      ? needed(`set-${p.name}`, label(p.name), p.about, role.guest && { value: "lines" })
      : optional(`set-${p.name}`, label(p.name), p.about, {
          default: p.detected ? "detected" : p.default,
          rare: true,
        }),
  );

const neighbourFields = () => [
  optional("with", "Take along", "Further roles, services and timers, such as php-fpm, shop.service.", {
    rare: true,
  }),
  optional("ignore", "Leave outside", "Neighbours that a refusal has named.", { rare: true }),
];

const fields = (screen, role, disks) => [
  needed("group", "Name of the group"),
  ...(role.guest ? [] : [needed("address", "Address for its clients", "A free one, such as 10.0.0.50/24.")]),
  oneOf("from", "Take data and settings from", nodeNames(screen), { now: screen.seen_by }),
  ...(role.data.length || role.guest ? storageFields(screen, disks, role.needs_disk) : []),
  ...parameterFields(role),
  ...(role.guest ? [] : neighbourFields()),
];

/** What the forms for creating, adding and changing have in common, as a body and as options.
 * @type {(v: import("./form.js").Values, given: string[][]) => { body: any, options: string }} */
function common(v, given) {
  const body = { address: v.address || undefined, from: v.from, parameters: Object.fromEntries(given) };
  const options = [v.address && `--address ${quoted(v.address)}`, v.from && `--from ${v.from}`];
  if (v.disk === MIRROR) {
    const { mirror, option } = mirrorOf(v);
    body.storage = { mirror };
    options.push(`--mirror ${quoted(v.size)}`, option);
  } else if (v.disk) {
    body.storage = { disk: { name: v.disk, format: v.format === "yes" } };
    body.existing_data = v.existing || undefined;
    options.push(
      `--disk ${quoted(v.disk)}`,
      v.format === "yes" && "--format",
      v.existing && `--existing-data ${v.existing}`,
    );
  }
  for (const list of ["nodes", "with", "ignore"].filter((name) => v[name])) {
    body[list] = words(v[list]);
    options.push(...body[list].map((word) => `--${list} ${quoted(word)}`));
  }
  options.push(...given.map((pair) => `--set ${quoted(pair.join("="))}`));
  return { body, options: options.filter(Boolean).join(" ") };
}

/** @type {(role: any, v: import("./form.js").Values) => import("./form.js").Request} */
function request(role, v) {
  const given = role.parameters.map((p) => [p.name, v[`set-${p.name}`]]).filter(([, value]) => value);
  const { body, options } = common(v, given);
  const command = `wolfpack role create ${quoted(role.name)} ${quoted(v.group)} ${options}`;
  return { path: "/v1/roles", body: { role: role.name, group: v.group, ...body }, command };
}

export function wizard(screen, roles) {
  const choose = async (role) =>
    open(screen, {
      label: "Create",
      title: role.about,
      about: role.packages.length
        ? `Each node needs: apt install ${withDefaults(role, role.packages.join(" "))}`
        : "",
      job: true,
      fields: fields(screen, role, await freeDisks(screen)),
      request: (values) => request(role, values),
    });
  const tile = (role) =>
    h(
      "button",
      { type: "button", "data-key": role.name, disabled: !role.usable, onclick: () => choose(role) },
      role.name,
      h("small", {}, role.about),
    );
  const tiles = roles.filter((role) => !role.only_a_part).map(tile);
  return card("An application from a role", h("div", { className: "fields tiles" }, tiles));
}

/** The parameters of several roles in one form, each under its own prefix.
 * @type {(role: any, prefix: string, more: (p: any) => object) => any[]} */
const prefixed = (role, prefix, more) =>
  role.parameters.map((p) => optional(`set-${prefix}${p.name}`, prefix + p.name, p.about, more(p)));

/** @type {(v: import("./form.js").Values, prefix: string) => string[][]} */
const typed = (v, prefix) =>
  Object.entries(v)
    .filter(([key, value]) => value && key.startsWith(prefix))
    .map(([key, value]) => [key.slice(prefix.length), value]);

const addition = (screen, group, roles) => ({
  label: "Add a role",
  title: `Move a further application into '${group}'`,
  about: "It shares the group's disk and address. Its data comes from the owner.",
  job: true,
  fields: [
    oneOf(
      "role",
      "Role",
      roles.map((role) => role.name),
    ),
    ...roles.flatMap((role) =>
      prefixed(role, `${role.name}.`, (p) => ({
        required: p.default === null,
        when: (v) => v.role === role.name,
      })),
    ),
    optional("name", "Name of the part", "By default that of the role.", { rare: true }),
    ...storageFields(screen, [], false).map((field) => ({ ...field, rare: true })),
    ...neighbourFields(),
  ],
  request: (v) => {
    const { body, options } = common(v, typed(v, `set-${v.role}.`));
    const name = v.name ? ` --as ${quoted(v.name)}` : "";
    return {
      path: `/v1/roles/${part(group)}/parts`,
      body: { role: v.role, name: v.name || undefined, ...body },
      command: `wolfpack role add ${quoted(group)} ${quoted(v.role)}${name} ${options}`,
    };
  },
});

const partsOf = (role, group) => role.parts.filter((p) => p.group === group).map((p) => p.name);

const change = (group, roles) => ({
  label: "Change the role",
  title: `Change the roles of '${group}'`,
  about: "What you leave empty stays. The application may be restarted.",
  job: true,
  fields: [
    optional("address", "New address", "Such as 10.0.0.60/24."),
    optional("nodes", "Possible owners", "All of them, separated by commas."),
    ...roles.flatMap((role) =>
      [...(role.groups.includes(group) ? [""] : []), ...partsOf(role, group).map((name) => `${name}.`)].flatMap(
        (prefix) => prefixed(role, prefix, () => ({})),
      ),
    ),
    ...neighbourFields(),
  ],
  request: (v) => {
    const { body, options } = common(v, typed(v, "set-"));
    const command = `wolfpack role set ${quoted(group)} ${options} --yes`;
    return { method: "PATCH", path: `/v1/roles/${part(group)}`, body, command };
  },
});

/** @param {string[]} parts */
const removal = (screen, group, parts) => ({
  label: "Remove",
  title: `Remove '${group}' and its role`,
  about: "The application stops, and the group is deleted. Its data stays on its disk.",
  job: true,
  danger: true,
  fields: [
    ...(parts.length ? [oneOf("part", "Only this part", parts, { required: false, default: "all" })] : []),
    oneOf("to", "Run it as a plain server on", nodeNames(screen), { required: false, default: "no node" }),
    oneOf("keep", "Keep its address there", ["yes", "no"], { now: "no", when: (v) => v.to && !v.part }),
  ],
  request: (v) => {
    const keeps = v.to && !v.part && v.keep === "yes";
    const query = v.to ? `?to=${part(v.to)}${keeps ? "&keep_address=true" : ""}` : "";
    const options = [v.part && `--part ${v.part}`, v.to && `--to ${v.to}`, keeps && "--keep-address", "--yes"];
    return {
      method: "DELETE",
      path: `/v1/roles/${part(group)}${v.part ? `/parts/${part(v.part)}` : ""}${query}`,
      command: `wolfpack role remove ${quoted(group)} ${options.filter(Boolean).join(" ")}`,
    };
  },
});

/** The buttons of a group that was made from a role.
 * @param {string} group */
export const roleActions = (screen, group, roles) => [
  opener(screen, {
    label: "Check the role",
    title: `Check that all nodes are ready for '${group}'`,
    about: "Nodes that are not prepared, such as a new one, get prepared.",
    job: true,
    fields: [],
    request: () => ({
      path: `/v1/roles/${part(group)}/check`,
      body: { repair: true },
      command: `wolfpack role check ${quoted(group)} --repair`,
    }),
  }),
  ...[
    addition(
      screen,
      group,
      roles.filter((role) => role.usable && !role.guest),
    ),
    change(group, roles),
    removal(
      screen,
      group,
      roles.flatMap((role) => partsOf(role, group)),
    ),
  ].map((form) => opener(screen, form)),
];
