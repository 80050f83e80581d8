// The instances of a group that runs on several nodes, and the copies of its database.

import { card, line, list } from "./cards.js";
import { h, quoted, state } from "./dom.js";
import { part } from "./api.js";
import { oneOf, opener } from "./form.js";

/** @type {(name: string, nodes: string[]) => import("./form.js").Form} */
const choose = (name, nodes) => ({
  label: "Choose a copy",
  title: `Continue with one copy of '${name}'`,
  about: "All commits that only the other copies have are lost. This cannot be undone.",
  danger: true,
  fields: [oneOf("keep", "Keep the copy on", nodes)],
  request: ({ keep }) => ({
    path: `/v1/groups/${part(name)}/choose`,
    body: { keep },
    command: `wolfpack group choose ${quoted(name)} --keep ${keep} --yes`,
  }),
});

/** @type {(name: string, nodes: string[]) => import("./form.js").Form} */
const restart = (name, nodes) => ({
  label: "Restart in turn",
  title: `Restart '${name}' on one node after the other`,
  about: "Each node is drained and resumed, so its other groups move too. Nothing is installed.",
  job: true,
  fields: [],
  request: () => ({
    path: "/v1/updates",
    body: { nodes, command: "true", reboot: "never" },
    command: `wolfpack node update ${nodes.join(" ")} --command true --reboot never`,
  }),
});

/** @returns {HTMLElement} */
function instance({ node, state: is, why, replica }) {
  const quality = replica && [
    replica.good ? "up-to-date copy" : "cannot take over",
    replica.may_lose && "may lack the last writes",
    replica.lag_bytes > 0 && `${replica.lag_bytes.toLocaleString("en")} bytes behind`,
  ];
  return line({
    name: node,
    is: replica ? state(replica.role, replica.good && is === "online" ? "info" : "warning") : state(is),
    about: [...(quality ?? []), why].filter(Boolean).join(", "),
  });
}

/** @returns {HTMLElement | undefined} */
export function copies(screen, { name, instances }) {
  if (!instances) return undefined;
  const replicates = instances.some((i) => i.replica);
  // The primary is restarted last, so it moves only away and back.
  const rank = (i) => Number(i.replica?.role === "primary");
  const nodes = [...instances].sort((a, b) => rank(a) - rank(b)).map((i) => i.node);
  return card(
    `${replicates ? "Copies" : "Instances"} of ${name}`,
    list(instances.map(instance), ""),
    h("div", { className: "row" }, opener(screen, restart(name, nodes)), replicates && opener(screen, choose(name, nodes))),
  );
}
