// The receivers of messages about failovers and problems.

import { get, part } from "./api.js";
import { card, line, list, top } from "./cards.js";
import { h, note, quoted, state } from "./dom.js";
import { needed, oneOf, opener, optional } from "./form.js";
import { MUTE, option } from "./silences.js";

/** How often the nodes' results of a test are asked for, a second apart. */
const LOOKS = 40;
const FORMATS = ["json", "slack", "mattermost", "teams", "discord", "ntfy", "google-chat", "pagerduty"];

const only = (kind) => ({ when: (v) => v.kind === kind });

/** The channel of each kind, and its options.
 * @type {Record<string, (v: import("./form.js").Values) => [object, string]>} */
const CHANNELS = {
  webhook: ({ url, topic }) => [
    { webhook: { url, topic: topic || undefined } },
    `--webhook ${quoted(url)}${topic && ` --topic ${quoted(topic)}`}`,
  ],
  mail({ to, from, server }) {
    const all = to.split(/[\s,]+/).filter(Boolean);
    return [
      { mail: { to: all, from: from || undefined, server } },
      `--mail ${quoted(all.join(","))} --smtp ${quoted(server)}${from && ` --from ${quoted(from)}`}`,
    ];
  },
  program: ({ command }) => [{ run: { command } }, `--run ${quoted(command)}`],
};

/** @type {import("./form.js").Form} */
const NEW_RECEIVER = {
  label: "Add a receiver",
  title: "A receiver of notifications",
  fields: [
    needed("name", "Name"),
    oneOf("kind", "Kind", Object.keys(CHANNELS), { now: "webhook" }),
    needed("url", "URL", "", only("webhook")),
    optional("topic", "Topic", "Only for ntfy.", only("webhook")),
    optional("routing_key", "Integration key", "Only for PagerDuty.", only("webhook")),
    optional("format", "Format", "Default: by the URL.", { value: { choice: FORMATS }, rare: true, ...only("webhook") }),
    optional("header", "Header", "Such as Authorization: Bearer TOKEN", { rare: true, ...only("webhook") }),
    needed("to", "To", "Addresses, with commas between them.", only("mail")),
    needed("server", "Server", "smtp://host, or smtps://user:password@host", only("mail")),
    optional("from", "From", "", only("mail")),
    needed("command", "Command", "The program must be on every node.", only("program")),
    optional("min_severity", "Least severity", "", { value: { choice: ["warning", "error"] } }),
  ],
  request(v) {
    const [channel, flags] = CHANNELS[v.kind](v);
    const names = ["min_severity", ...(v.kind === "webhook" ? ["format", "routing_key", "header"] : [])];
    const given = names.filter((name) => v[name]);
    const { header, ...options } = Object.fromEntries(given.map((name) => [name, v[name]]));
    const more = given.map((name) => option(name.replace("_", "-"), v[name])).join("");
    return {
      path: "/v1/receivers",
      body: { name: v.name, channel, options: { ...options, headers: header && [header] } },
      command: `wolfpack notify add ${quoted(v.name)} ${flags}${more}`,
    };
  },
};

/** @type {(path: string, silent: string[]) => Promise<HTMLElement[]>} */
async function tested(path, silent) {
  let { results } = await get(path);
  for (let look = 0; look < LOOKS && results.some((r) => r.pending && !silent.includes(r.node)); look++) {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    ({ results } = await get(path));
  }
  const lines = results.map(
    (r) => `From node ${r.node}: ${r.pending ? "no answer" : (r.trouble ?? "delivered")}.`,
  );
  if (results.some((r) => r.pending || r.trouble)) throw new Error(lines.join(" "));
  return lines.map((text) => h("p", {}, text));
}

function receiver(screen, { name, channel, trouble }, silent) {
  const path = `/v1/receivers/${part(name)}`;
  return line(
    { name, is: trouble && state("failing", "error"), about: trouble ? `${channel}: ${trouble}` : channel },
    opener(screen, {
      label: "Test",
      title: `Send '${name}' a message from every node`,
      fields: [],
      request: () => ({ path: `${path}/test`, command: `wolfpack notify test ${quoted(name)}` }),
      done: () => tested(`${path}/test`, silent),
    }),
    opener(screen, {
      label: "Remove",
      title: `Remove receiver '${name}'`,
      danger: true,
      fields: [],
      request: () => ({ method: "DELETE", path, command: `wolfpack notify remove ${quoted(name)}` }),
    }),
  );
}

export function notifications() {
  async function draw(screen) {
    const { receivers, silent } = await get("/v1/receivers");
    return [
      top("Notifications", [opener(screen, NEW_RECEIVER), opener(screen, MUTE)]),
      silent.map((node) => note("warning", `wolfpack-notify does not run on node ${node}.`)),
      card(
        "Receivers",
        list(
          receivers.map((r) => receiver(screen, r, silent)),
          "There is none, so a failover can go unnoticed.",
        ),
      ),
    ];
  }
  return { title: "Notifications", draw };
}
