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

function fields(screen, role, disks) {
  const required = role.data.some((place) => withDefaults(role, place) !== "");
  const known = { when: (v) => disks.includes(v.disk) };
  const storage = [
    oneOf("disk", "Keep the data on", [MIRROR, ...disks], { required, default: "no disk" }),
    ...mirrorFields(screen, { when: (v) => v.disk === MIRROR }),
    oneOf("format", "Format it if it is blank", ["yes", "no"], { now: "no", ...known }),
    oneOf("existing", "If it has such data already", ["keep", "replace"], {
      required: false,
      default: "refuse",
      ...known,
    }),
  ];
  const parameter = (p) =>
    p.default === null
      ? needed(`set-${p.name}`, label(p.name), p.about, role.guest && { value: "lines" })
      : optional(`set-${p.name}`, label(p.name), p.about, {
          default: p.detected ? "detected" : p.default,
          rare: true,
        });
  return [
    needed("group", "Name of the group"),
    ...(role.guest
      ? []
      : [needed("address", "Address for its clients", "A free one, such as 10.0.0.50/24.")]),
    oneOf("from", "Take data and settings from", nodeNames(screen), { now: screen.seen_by }),
    ...(role.data.length || role.guest ? storage : []),
    ...role.parameters.map(parameter),
  ];
}

/** @type {(role: any, v: import("./form.js").Values) => import("./form.js").Request} */
function request(role, v) {
  const given = role.parameters.map((p) => [p.name, v[`set-${p.name}`]]).filter(([, value]) => value);
  const { group, address, from } = v;
  const body = { role: role.name, group, address, from, parameters: Object.fromEntries(given) };
  const options = [address && `--address ${quoted(address)}`, `--from ${from}`];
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
  options.push(...given.map((pair) => `--set ${quoted(pair.join("="))}`));
  const command = `wolfpack role create ${quoted(role.name)} ${quoted(group)} ${options.filter(Boolean).join(" ")}`;
  return { path: "/v1/roles", body, command };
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
  return card("An application from a role", h("div", { className: "fields tiles" }, roles.map(tile)));
}

/** The buttons of a group that was made from a role.
 * @param {string} group */
export const roleActions = (screen, group) => [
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
  opener(screen, {
    label: "Remove",
    title: `Remove '${group}' and its role`,
    about: "The application stops, and the group is deleted. Its data stays on its disk.",
    job: true,
    danger: true,
    fields: [],
    request: () => ({
      method: "DELETE",
      path: `/v1/roles/${part(group)}`,
      command: `wolfpack role remove ${quoted(group)} --yes`,
    }),
  }),
];
