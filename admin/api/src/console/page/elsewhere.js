// The consoles of the other nodes, where the address of this page has this node's name.

import { session, within } from "./api.js";
import { h } from "./dom.js";

/** Those that may answer, with the address of each. */
function others(screen) {
  const host = location.hostname;
  const own = screen?.seen_by;
  if (!own || (host !== own && !host.startsWith(`${own}.`))) return [];
  // Without quorum a node does not know how the others are.
  const fit = ({ state }) => state === "up" || (!screen.quorum?.holds && state !== "evicted");
  const there = screen.nodes.filter((n) => n.name !== own && fit(n));
  return there.map(({ name }) => ({
    name,
    address: `https://${name}${host.slice(own.length)}:${location.port || 443}`,
  }));
}

/** Opens the console there; who is logged in here stays so. */
function go(address) {
  const token = session.get();
  location.assign(`${address}/console${token ? `#session=${token}` : ""}`);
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
      await fetch(`${address}/v1/openapi.json`, { mode: "no-cors", signal: within(3000) });
    } catch {
      continue;
    }
    if (wanted() && session.get()) go(address);
    return;
  }
}
