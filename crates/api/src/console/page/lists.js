// The pages that list all groups, all nodes and all networks.

import { action, groupActions } from "./actions.js";
import { get, part } from "./api.js";
import { card, inShell, line, list, top } from "./cards.js";
import { offer } from "./dialog.js";
import { count, h, note, refusal, some, state, stateOf, words } from "./dom.js";
import { needed, open } from "./form.js";
import { plot } from "./plot.js";
import { span } from "./time.js";

const LISTED = 100;

/** @type {(text: string) => import("./form.js").Form} */
const asText = (text) => ({
  label: "Apply",
  title: "All groups and resources",
  about: "Copy the text to export it, or change it. What you leave out is not deleted.",
  fields: [needed("text", "Configuration", "", { value: "lines", now: text })],
  request: (v) => ({
    method: "PUT",
    path: "/v1/config",
    body: v.text,
    command: "wolfpack config apply FILE",
  }),
  tried: ({ changes }) => h("pre", {}, changes.join("\n") || "Nothing would change."),
});

/** @param {() => void} redraw */
export function groups(_, redraw) {
  let wanted = "";
  let refused;
  const find = (event) => {
    wanted = event.target.value.trim().toLowerCase();
    redraw();
  };

  function draw(screen) {
    const edit = async () => {
      refused = await get("/v1/config").then(
        (text) => open(screen, asText(text)),
        (problem) => problem,
      );
      redraw();
    };
    const all = screen.groups.filter((g) => g.name.toLowerCase().includes(wanted));
    const one = (g) => {
      const facts = [`on ${g.owner ?? g.instances ?? "no node"}`, count(g.resources, "resource")];
      if (g.failover) facts.push(`fails over in ${span(g.failover.ms * 1000)}`);
      return line(
        { name: g.name, page: `#/group/${part(g.name)}`, is: state(stateOf(g)), about: facts.join(", ") },
        ...groupActions(g)
          .slice(0, 2)
          .map((a) => offer(screen, a)),
      );
    };
    return [
      top(
        "Groups",
        h("a", { className: "button", href: "#/create" }, "New"),
        h("button", { type: "button", "data-key": "text", onclick: edit }, "Export or apply"),
      ),
      refused && refusal(refused),
      card(
        "All groups",
        h("label", {}, "Find", h("input", { type: "search", oninput: find })),
        list(all.slice(0, LISTED).map(one), "There is none."),
        all.length > LISTED && h("small", {}, `${all.length - LISTED} more: type a part of a name.`),
      ),
    ];
  }

  return { title: "Groups", draw };
}

export function nodes() {
  const draw = (screen) => {
    const verbs = { paused: "node resume", evicted: "node add" };
    const one = (n) =>
      line(
        {
          name: n.name,
          page: `#/node/${part(n.name)}`,
          is: state(stateOf(n)),
          about: `runs ${some(n.runs) || "no group"}`,
        },
        offer(screen, action(verbs[n.state] ?? "node pause", n.name)),
      );
    return [
      top("Nodes"),
      card("All nodes", list(screen.nodes.map(one), "There is none.")),
      inShell({
        "Add a node: run what this prints on the new machine": "wolfpack node token",
        "Change the cluster key, after an eviction": "wolfpack key rotate",
        "Collect logs and states for a report": "wolfpack diagnose",
      }),
    ];
  };
  return { title: "Nodes", draw };
}

export function networks() {
  async function draw(screen) {
    const paths = ["/v1/networks?paths=true", "/console/addresses", "/console/history"];
    const [{ networks }, addresses, history] = await Promise.all(paths.map(get));
    const one = (network) => {
      const of = ({ node, state: is, why }) => {
        const path = network.paths.find((p) => p.node === node && p.up);
        const address = addresses.find((n) => n.name === network.name)?.addresses[node];
        const about = [address, why, path && `${path.loss_permille / 10} % lost`].filter(Boolean).join(", ");
        return line({ name: node, is: state(is ?? "unknown"), about });
      };
      return card(
        `Network ${network.name}`,
        network.why && note("warning", words(network.why)),
        list(network.interfaces.map(of), "Nothing is known of it."),
        plot(`Round trip from ${screen.seen_by}`, history.round_trips[network.name], span),
      );
    };
    return [top("Networks"), networks.map(one)];
  }
  return { title: "Networks", draw };
}
