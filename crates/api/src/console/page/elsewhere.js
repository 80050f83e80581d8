// The consoles of the other nodes, where the address of this page has this node's name or IP address.

import { get, session, within } from "./api.js";
import { h } from "./dom.js";

/** By node: its address in the network by which this page was opened, if that was by an address.
 * @type {Record<string, string> | undefined} */
let addresses;

/** Asks for them while there is contact. */
export async function learnAddresses() {
  const host = location.hostname.replace(/[[\]]/g, "");
  const networks = await get("/console/addresses").catch(() => []);
  addresses = networks.map((n) => n.addresses).find((all) => Object.values(all).includes(host));
}

/** Those that may answer, with the address of each. */
function others(screen) {
  const host = location.hostname;
  const own = screen?.seen_by;
  if (!own || (!addresses && host !== own && !host.startsWith(`${own}.`))) return [];
  // Without quorum a node does not know how the others are.
  const fit = ({ state }) => state === "up" || (!screen.quorum?.holds && state !== "evicted");
  const there = screen.nodes.filter((n) => n.name !== own && fit(n));
  const hostOf = (name) =>
    addresses ? addresses[name]?.replace(/.*:.*/, "[$&]") : name + host.slice(own.length);
  return there
    .filter(({ name }) => hostOf(name))
    .map(({ name }) => ({ name, address: `https://${hostOf(name)}:${location.port || 443}` }));
}

/** Opens the same page there; who is logged in here stays so. */
function go(address) {
  const token = session.get();
  location.assign(`${address}/console${token ? `#session=${token}&${location.hash.slice(1)}` : ""}`);
}

/** A link to each. What is copied of it has no session in it. */
export const links = (screen) =>
  others(screen).map(({ name, address }) => {
    const open = (event) => {
      event.preventDefault();
      go(address);
    };
    return h("a", { className: "button", href: `${address}/console`, onclick: open }, `Open on node ${name}`);
  });

/** Goes on at another node as soon as one answers. `wanted`: whether that is still so then. */
export async function leave(screen, wanted) {
  for (const { address } of others(screen)) {
    try {
      await fetch(`${address}/v1/health`, { mode: "no-cors", signal: within(3000) });
    } catch {
      continue;
    }
    if (wanted() && session.get()) go(address);
    return;
  }
}
