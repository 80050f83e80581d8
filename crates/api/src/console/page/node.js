// A node: how it is and why, what runs there, how it is reached, and what can be done with it.

import { action, maintenance } from "./actions.js";
import { get, part } from "./api.js";
import { offer } from "./dialog.js";
import { h, state, stateOf } from "./dom.js";
import { told } from "./group.js";
import { settings } from "./settings.js";
import { since, span } from "./time.js";

const VERBS = { paused: ["node resume", "node evict"], evicted: ["node add"] };

export function node([name], redraw) {
  let form;
  const close = () => {
    form = undefined;
    redraw();
  };

  async function draw(screen) {
    const [detail, why, { networks }] = await Promise.all([
      get(`/v1/nodes/${part(name)}`),
      get(`/v1/why?node=${part(name)}`),
      get("/v1/networks?paths=true"),
    ]);
    const line = screen.nodes.find((n) => n.name === name) ?? { runs: [] };
    const verbs = VERBS[detail.state] ?? ["node pause", "node evict"];
    const change = async () => {
      form = await settings(screen, "node", name, [], close);
      redraw();
    };
    return [
      h(
        "section",
        { className: "card stack" },
        h(
          "div",
          { className: "row" },
          h("h1", { className: "text" }, `Node ${name}`),
          state(stateOf(detail)),
          line.leader && h("span", {}, "leads the cluster"),
          h("small", {}, since(line.since_us)),
        ),
        h(
          "div",
          { className: "row" },
          [
            ...verbs.map((words) => action(words, name)),
            maintenance("node", name, detail.policy.maintenance === "yes"),
          ].map((a) => offer(screen, a)),
          h("button", { type: "button", onclick: change }, "Settings"),
        ),
      ),
      form,
      h(
        "div",
        { className: "columns" },
        h(
          "section",
          { className: "card stack", "aria-labelledby": "runs" },
          h("h2", { id: "runs" }, "Groups here"),
          line.runs.length
            ? h(
                "ul",
                { className: "row" },
                line.runs.map((g) =>
                  h("li", {}, h("a", { className: "button", href: `#/group/${part(g)}` }, g)),
                ),
              )
            : h("p", { className: "soft" }, "None."),
        ),
        h(
          "section",
          { className: "card", "aria-labelledby": "paths" },
          h("h2", { id: "paths" }, "Networks"),
          !detail.paths.length &&
            h("a", { className: "plain-link", href: "#/networks" }, "How this node reaches the others"),
          h(
            "ul",
            { className: "list" },
            detail.paths.map((p) =>
              path(
                p,
                networks.find((n) => n.name === p.network),
                name,
                screen,
              ),
            ),
          ),
        ),
      ),
      h(
        "section",
        { className: "card stack", "aria-labelledby": "why" },
        h("h2", { id: "why" }, "Why it is so"),
        told(why),
      ),
    ];
  }

  return { title: `Node ${name}`, draw };
}

/** How this node is reached from the one that answers. */
function path({ network, up }, seen, name, screen) {
  const measured = seen?.paths.find((p) => p.node === name);
  const trip = measured?.round_trip;
  const loss = measured?.loss_permille ? `${measured.loss_permille / 10} % lost` : "nothing lost";
  return h(
    "li",
    { className: "row", "data-key": network },
    state(up ? "up" : "down"),
    h("span", { className: "name" }, network),
    up && trip && h("small", {}, `${span(trip.smoothed_us)} from ${screen.seen_by} and back, ${loss}`),
  );
}
