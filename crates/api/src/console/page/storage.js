// Shared and mirrored disks, and what can be done with them.

import { get, part } from "./api.js";
import { card, inShell, line, list, top } from "./cards.js";
import { newDisk } from "./disk.js";
import { h, held, quoted, state } from "./dom.js";
import { bytes, size } from "./fields.js";
import { needed, oneOf, opener } from "./form.js";
import { plot } from "./plot.js";

const VOLUME = "A volume group (vg0), a thin pool (vg0/pool) or a device (/dev/...).";
const TONES = { "in-sync": "info", new: "busy", syncing: "busy", degraded: "warning" };

/** @type {(screen: any) => string[]} */
export const nodeNames = (screen) => screen.nodes.filter((n) => n.state !== "evicted").map((n) => n.name);

/** The fields of a new mirror. `more` is added to each. */
export const mirrorFields = (screen, more = {}) => [
  needed("size", "Size of the mirror", "Such as 100G.", more),
  ...["First", "Second"].flatMap((which, i) => [
    oneOf(`node${i}`, `${which} node`, nodeNames(screen), { now: nodeNames(screen)[i], ...more }),
    needed(`volume${i}`, `${which} volume`, VOLUME, more),
  ]),
];

/** What those fields say, for the API and as an option of a command.
 * @param {import("./form.js").Values} v */
export function mirrorOf(v) {
  const on = [0, 1].map((i) => ({ node: v[`node${i}`], volume: v[`volume${i}`] }));
  const option = `--on ${quoted(on.map((c) => `${c.node}:${c.volume}`).join(","))}`;
  return { mirror: { bytes: bytes(v.size), on }, option };
}

/** @returns {import("./form.js").Form} */
const newMirror = (screen) => ({
  label: "Create a mirror",
  title: "A disk that is mirrored between two nodes",
  fields: [
    needed("disk", "Name"),
    ...mirrorFields(screen),
    oneOf("filesystem", "File system", ["ext4", "xfs", "none"], { now: "ext4" }),
  ],
  request(v) {
    const { mirror, option } = mirrorOf(v);
    return {
      path: "/v1/mirrors",
      body: { disk: v.disk, filesystem: v.filesystem, ...mirror },
      command: `wolfpack disk mirror ${quoted(v.disk)} --size ${quoted(v.size)} ${option} --filesystem ${v.filesystem}`,
    };
  },
});

/** @type {(kind: string, name: string) => import("./form.js").Form} */
const removal = (kind, name) => ({
  label: "Remove",
  title: `Remove disk '${name}'`,
  about: "The cluster forgets it. Its content is not changed.",
  danger: true,
  fields: [],
  request: () => ({
    method: "DELETE",
    path: `/v1/${kind}/${part(name)}`,
    command: `wolfpack disk remove ${quoted(name)}`,
  }),
});

/** @returns {import("./form.js").Form[]} */
function upkeep(screen, { name, copies }) {
  const path = `/v1/mirrors/${part(name)}`;
  const of = (verb, options, body) => ({
    path: `${path}/${verb}`,
    body,
    command: `wolfpack disk ${verb} ${quoted(name)} ${options}`.trim(),
  });
  const holders = copies.map((c) => c.node);
  return [
    {
      label: "Grow",
      title: `Grow disk '${name}'`,
      fields: [needed("size", "New size", "Such as 200G.")],
      request: (v) => of("grow", `--size ${quoted(v.size)}`, { bytes: bytes(v.size) }),
    },
    {
      label: "Compare",
      title: `Compare the copies of '${name}'`,
      fields: [],
      request: () => of("verify", ""),
    },
    {
      label: "Set the rate",
      title: `Limit the resynchronisation of '${name}'`,
      fields: [needed("rate", "Bytes a second", "Such as 100M.")],
      request: (v) => ({
        ...of("set", `--rate ${quoted(v.rate)}`, { rate_bytes: bytes(v.rate) }),
        method: "PATCH",
        path,
      }),
    },
    {
      label: "Replace a copy",
      title: `Replace a copy of '${name}'`,
      about: "One copy is given up, and a new one is made from the other.",
      danger: true,
      fields: [
        oneOf("old", "Give up the copy on", holders),
        oneOf("node", "New copy on", nodeNames(screen)),
        needed("volume", "Its volume", VOLUME),
      ],
      request: ({ old, node, volume }) =>
        of("replace", `--node ${old} --on ${quoted(`${node}:${volume}`)}`, {
          node: old,
          on: { node, volume },
        }),
    },
    {
      label: "Choose a copy",
      title: `Go on with one copy of '${name}'`,
      about: "All writes that only the other copy has are lost. This cannot be undone.",
      danger: true,
      fields: [oneOf("keep", "Keep the copy on", holders)],
      request: ({ keep }) => of("choose", `--keep ${keep} --yes`, { keep }),
    },
    removal("mirrors", name),
  ];
}

function mirror(screen, m, lag) {
  const copy = (c) => {
    const [word, tone] = !c.up
      ? ["down", "error"]
      : c.in_doubt
        ? ["in doubt", "warning"]
        : c.good
          ? ["good", "info"]
          : ["behind", "warning"];
    return line({
      name: c.node,
      is: state(word, tone),
      about: [c.volume, c.trouble].filter(Boolean).join(": "),
    });
  };
  return card(
    `Mirror ${m.name}`,
    h(
      "p",
      { className: "row" },
      state(m.health, TONES[m.health] ?? "error"),
      `${size(m.bytes)}, ${m.group ? `used by ${m.group}` : "not used"}: ${m.summary}`,
    ),
    list(m.copies.map(copy), ""),
    plot("Lag", lag, size),
    h(
      "div",
      { className: "row" },
      upkeep(screen, m).map((form) => opener(screen, form)),
    ),
  );
}

/** @param {() => void} redraw */
export function disks(_, redraw) {
  let form;
  async function draw(screen) {
    const paths = ["/v1/disks", "/v1/resources", "/console/history"];
    const [{ disks }, { resources }, { lags }] = await Promise.all(paths.map(get));
    // A resource may name its disk by a path, without 'disk add'.
    const known = new Set([...disks, ...screen.mirrors].map((d) => d.name));
    const direct = resources
      .filter((r) => r.kind === "physical-disk" && !known.has(r.properties.disk))
      .map((r) => line({ name: r.name, about: `${r.properties.disk}, used by ${r.group}` }));
    form ??= await newDisk(screen, redraw).catch(() => undefined);
    const shared = (d) =>
      line(
        { name: d.name, about: `${d.id}, reservations: ${d.exclusion}` },
        opener(screen, removal("disks", d.name)),
      );
    return [
      top("Disks", opener(screen, newMirror(screen))),
      screen.mirrors.map((m) => mirror(screen, m, lags[m.name])),
      card("Shared disks", list([...disks.map(shared), ...direct], "There is none.")),
      held(form),
      inShell({ "Make a volume group for mirrors from an empty disk": "vgcreate vg0 /dev/DISK" }),
    ];
  }
  return { title: "Disks", draw };
}
