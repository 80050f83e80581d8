// Who may use the cluster from afar: tokens and sessions, and the address for them.

import { change, get, part } from "./api.js";
import { card, inShell, line, list, top } from "./cards.js";
import { lacking, may, RIGHTS } from "./dialog.js";
import { command, h, note, quoted, state } from "./dom.js";
import { needed, oneOf, opener } from "./form.js";

/** @type {import("./form.js").Form} */
const NEW_TOKEN = {
  label: "Create a token",
  title: "A token for a program",
  fields: [
    needed("name", "Name", "Events and logs have this name."),
    oneOf("right", "Right", RIGHTS, {
      now: "viewer",
      doc: "An administrator can do as much as root on every node.",
    }),
    needed("days", "Days until it expires", "", { now: "90" }),
  ],
  request({ name, right, days }) {
    if (!/^\d+$/.test(days)) throw new Error("the days must be a whole number");
    return {
      path: "/v1/tokens",
      body: { name, right, days: Number(days) },
      command: `wolfpack access create ${quoted(name)} --right ${right} --days ${days}`,
    };
  },
  done: ({ token }) => ["It is not shown again:", command(token)],
};

/** @type {import("./form.js").Form} */
const END_SESSIONS = {
  label: "End sessions",
  title: "End all sessions of a user",
  fields: [needed("user", "User")],
  request: ({ user }) => ({
    method: "DELETE",
    path: `/v1/sessions/${part(user)}`,
    command: `wolfpack access remove ${quoted(user)} --sessions`,
  }),
};

/** @returns {import("./form.js").Form} */
const newAddress = (screen) => ({
  label: "Set an address",
  title: "An address for console and API",
  about: "It moves to another node when its own is lost.",
  fields: [
    needed("address", "Address", "A free one, with its prefix length: 10.0.0.40/24"),
    oneOf(
      "network",
      "Network",
      screen.networks.map((n) => n.name),
    ),
  ],
  request: (properties) => ({
    path: "/console/groups",
    body: { name: "cluster", resources: [{ name: "cluster-address", type: "ip-address", properties }] },
    command: `wolfpack cluster set --address ${quoted(properties.address)} --network ${quoted(properties.network)}`,
  }),
  async done() {
    await change("POST", "/v1/groups/cluster/online", {});
  },
});

/** The cluster's address is a resource, so the page of its group changes it. */
async function address(screen) {
  const exists = screen.groups.some((g) => g.name === "cluster");
  const { resources } = exists ? await get("/v1/resources?group=cluster") : { resources: [] };
  const own = resources.find((r) => r.name === "cluster-address");
  return own
    ? h("p", {}, h("a", { href: "#/group/cluster" }, own.properties.address), " ", state(own.state))
    : h("div", { className: "row" }, "There is none.", opener(screen, newAddress(screen)));
}

function token(screen, { name, right, valid, ends_ms }) {
  const until = new Date(ends_ms).toLocaleDateString(undefined, { dateStyle: "medium" });
  return line(
    { name, is: valid ? state("valid", "info") : state("expired"), about: `${right}, until ${until}` },
    opener(screen, {
      label: "Revoke",
      title: `Revoke token '${name}'`,
      about: "It is refused from now on, also on open connections.",
      danger: true,
      fields: [],
      request: () => ({
        method: "DELETE",
        path: `/v1/tokens/${part(name)}`,
        command: `wolfpack access remove ${quoted(name)}`,
      }),
    }),
  );
}

export function access() {
  async function draw(screen) {
    const tokens = may(screen, "administrator") && (await get("/v1/tokens")).tokens;
    return [
      top("Access", opener(screen, NEW_TOKEN), opener(screen, END_SESSIONS)),
      card(
        "Tokens",
        tokens
          ? list(
              tokens.map((t) => token(screen, t)),
              "There is none.",
            )
          : note("off", lacking(screen, "administrator")),
      ),
      card("Address of the cluster", await address(screen)),
      inShell({
        "Let a user of that node log in (or wolfpack-viewer, wolfpack-admin)":
          "adduser USER wolfpack-operator",
        "Add a DNS name to the certificates": "wolfpack cluster set --name NAME",
        "Print the certificate that browsers must trust": "wolfpack api certificate",
        "Use a certificate of your own": "wolfpack api enable --certificate chain.pem --key key.pem",
      }),
    ];
  }
  return { title: "Access", draw };
}
