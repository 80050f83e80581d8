// New things: a group with its parts, a resource of a group, a node. The cluster checks them while one types.

import { ask, change, get, LONG_MS, part } from "./api.js";
import { lacking, may, same } from "./dialog.js";
import { newDisk } from "./disk.js";
import { command, count, fill, h, held, icon, note, quoted, refusal, words } from "./dom.js";
import { field, labelled, matters, read } from "./fields.js";
import { freeDisks, wizard } from "./roles.js";

const PAUSE_MS = 350;

/** The parts that a group can be made of. `part`: the end of the resource's name. */
const PARTS = [
  { part: "address", label: "An address that moves with it", kinds: ["ip-address"], usual: true },
  { part: "disk", label: "A shared or mirrored disk", kinds: ["physical-disk"] },
  {
    part: "app",
    label: "An application",
    kinds: ["generic-service", "generic-application", "generic-script"],
    usual: true,
  },
];

/** With the name of a group: a resource for it. */
export function create([group]) {
  let form;
  let disk;
  let known;
  let roles;
  /** Takes a new disk into the group that is being filled in. */
  const use = (name) => {
    const field = form.querySelector("[name=disk]");
    if (field.tagName === "SELECT") field.append(h("option", { value: name }, name));
    field.value = name;
    const box = form.querySelector("[name=with-disk]");
    if (!box.checked) box.click();
    field.dispatchEvent(new Event("input", { bubbles: true }));
  };

  async function draw(screen) {
    // What somebody is filling in is not drawn anew.
    form ??= group ? await newResource(screen, group) : await newGroup(screen);
    if (group) return [h("h1", { className: "text" }, `New resource in ${group}`), form];
    disk ??= await newDisk(screen, use).catch(() => undefined);
    roles ??= may(screen, "administrator") ? (await get("/v1/roles").catch(() => ({ roles: [] }))).roles : [];
    known ??= screen.nodes.map((n) => n.name);
    const others = h("div", { className: "stack" }, held(disk), newNode(screen, known));
    return [
      h("h1", {}, "New"),
      roles.length > 0 && wizard(screen, roles),
      h("div", { className: "columns", "data-key": "own" }, held(form), others),
    ];
  }

  return { title: "New", draw };
}

/** What the types and their properties can be. */
async function choices(screen) {
  const [{ resource_types: types }, disks] = await Promise.all([
    get("/v1/resource-types"),
    freeDisks(screen).catch(() => []),
  ]);
  return { types, lists: { network: screen.networks.map((n) => n.name), disk: disks } };
}

const createLine = (r) => {
  const set = Object.entries(r.properties).map(([key, value]) => ` --set ${quoted(`${key}=${value}`)}`);
  const needs = r.depends_on.map((one) => ` --depends-on ${quoted(one)}`);
  return `wolfpack resource create ${quoted(r.name)} --group ${quoted(r.group)} --type ${r.type}${[...needs, ...set].join("")}`;
};

/** A form whose content is tried while somebody types. `check`: says whether it can be made; `make`: makes it. */
function tried({ key, content, verdict, lines, go, check, make }) {
  let timer;
  let asked = 0;
  const look = async () => {
    const mine = ++asked;
    const good = await check(() => mine === asked);
    if (mine === asked) go.disabled = !good;
  };
  const typed = () => {
    go.disabled = true;
    clearTimeout(timer);
    timer = setTimeout(look, PAUSE_MS);
  };
  const send = (event) => {
    event.preventDefault();
    if (go.disabled) return;
    go.disabled = true;
    make();
  };
  return h(
    "form",
    { className: "card stack", "data-key": key, oninput: typed, onsubmit: send },
    content,
    verdict,
    lines,
    h("div", { className: "row end" }, go),
  );
}

const hint = (screen) =>
  !may(screen, "administrator") &&
  note(
    "warning",
    lacking(screen, "administrator"),
    "You can fill this in and copy the commands for somebody who has it.",
  );

const named = (placeholder) =>
  h("input", { name: "name", required: true, autocomplete: "off", spellcheck: "false", placeholder });

async function newGroup(screen) {
  const { types, lists } = await choices(screen);
  const others = types.filter((t) => !PARTS.some((p) => p.kinds.includes(t.name))).map((t) => t.name);
  const verdict = h("div", { className: "stack", "aria-live": "polite" });
  const lines = h("div", { className: "stack" });
  const go = h("button", { className: "main", disabled: true }, "Create and bring online");
  const name = named("web");
  const parts = PARTS.map((p) =>
    section(p, p.part === "app" ? [...p.kinds, ...others] : p.kinds, types, lists),
  );

  const wanted = () => {
    const group = name.value.trim();
    const used = parts.filter((p) => p.on());
    const resources = used.map((p, i) => ({
      name: `${group}-${p.part}`,
      group,
      type: p.kind(),
      properties: p.values(),
      depends_on: p.part === "app" ? used.slice(0, i).map((o) => `${group}-${o.part}`) : [],
    }));
    return { name: group, resources };
  };
  const shown = ({ name, resources }) =>
    same(
      [
        `wolfpack group create ${quoted(name)}`,
        ...resources.map(createLine),
        `wolfpack group start ${quoted(name)}`,
      ].join("\n"),
    );
  const body = ({ name, resources }) => ({ name, resources: resources.map(({ group, ...r }) => r) });

  async function check(current) {
    const group = wanted();
    parts.forEach((p) => p.said());
    if (!group.name || !parts.every((p) => p.complete())) return fill(verdict, []);
    if (!may(screen, "administrator")) return fill(lines, shown(group));
    /** @type {import("./api.js").Problem} */
    let problem;
    await ask("POST", "/console/groups?dry_run=true", body(group)).catch((p) => (problem = p));
    if (!current()) return false;
    // Mistakes stand at their part; the rest above the button.
    const used = parts.filter((p) => p.on());
    // A part that depends on a wrong one would only be told that this does not exist.
    const rest = (problem?.mistakes ?? []).slice(0, 1).filter((m) => !used[m.index - 1]?.said(m));
    const general = rest.map((m) => note("error", words(m.what), words(m.advice)));
    if (problem && !problem.mistakes.length) general.push(refusal(problem));
    const good = `The cluster accepts this: group '${group.name}' with ${count(group.resources.length, "resource")}.`;
    fill(verdict, problem ? general : [note("info", good)]);
    fill(lines, problem ? [] : shown(group));
    return !problem;
  }

  async function make() {
    const group = wanted();
    const page = `#/group/${part(group.name)}`;
    let made = false;
    try {
      await ask("POST", "/console/groups", body(group), { patience_ms: LONG_MS });
      made = true;
      const told = (progress) =>
        fill(verdict, [note("busy", `Created. It comes online${progress ? `: ${progress}` : ""} …`)]);
      told("");
      await change("POST", `/v1/groups/${part(group.name)}/online`, {}, told);
      location.hash = page;
    } catch (problem) {
      const text = made ? `The group is created, but not online: ${problem.message}` : problem.message;
      const link = made && h("a", { className: "plain-link", href: page }, "Open the group");
      fill(verdict, [note("error", words(text), words(problem.advice ?? ""), link)]);
    }
  }

  const content = [
    h("h2", {}, "A group of your own parts"),
    hint(screen),
    h("label", {}, "Name", name, h("small", {}, "Letters, digits, '-', '_' and '.'.")),
    parts.map((p) => p.element),
  ];
  return tried({ key: "new-group", content, verdict, lines, go, check, make });
}

async function newResource(screen, group) {
  const [{ types, lists }, { resources }] = await Promise.all([
    choices(screen),
    get(`/v1/resources?group=${part(group)}`),
  ]);
  const verdict = h("div", { className: "stack", "aria-live": "polite" });
  const lines = h("div", { className: "stack" });
  const go = h("button", { className: "main", disabled: true }, "Create");
  const name = named(`${group}-app`);
  const body = section(
    { part: "one" },
    types.map((t) => t.name),
    types,
    lists,
  );
  const boxes = resources.map((r) => h("input", { type: "checkbox", value: r.name }));
  const wanted = () => ({
    name: name.value.trim(),
    group,
    type: body.kind(),
    properties: body.values(),
    depends_on: boxes.filter((box) => box.checked).map((box) => box.value),
  });

  async function check(current) {
    const resource = wanted();
    if (!resource.name || !body.complete()) return fill(verdict, []);
    const shown = same(createLine(resource));
    if (!may(screen, "administrator")) return fill(lines, shown);
    /** @type {import("./api.js").Problem} */
    let problem;
    await ask("POST", "/v1/resources?dry_run=true", resource).catch((p) => (problem = p));
    if (!current()) return false;
    fill(verdict, [problem ? refusal(problem) : note("info", "The cluster accepts this.")]);
    fill(lines, problem ? [] : shown);
    return !problem;
  }
  async function make() {
    try {
      await ask("POST", "/v1/resources", wanted(), { patience_ms: LONG_MS });
      location.hash = `#/group/${part(group)}`;
    } catch (problem) {
      fill(verdict, [refusal(problem)]);
    }
  }

  const needs = h(
    "fieldset",
    { className: "stack" },
    h("legend", {}, "Starts after"),
    h(
      "div",
      { className: "choices" },
      boxes.map((box) => h("label", { className: "choice" }, box, box.value)),
    ),
  );
  const content = [
    hint(screen),
    h("label", {}, "Name", name),
    body.element,
    boxes.length > 0 && needs,
    h(
      "small",
      {},
      words("An OCF agent is listed after 'wolfpack resource-type add ocf:heartbeat:NAME' on a node."),
    ),
  ];
  return tried({ key: "new-resource", content, verdict, lines, go, check, make });
}

/** One part: whether it is wanted, its type, and the type's properties with their help.
 * @param {{part: string, label?: string, usual?: boolean}} which */
function section({ part, label, usual }, kinds, types, lists) {
  const box = h("input", { type: "checkbox", name: `with-${part}`, checked: Boolean(usual || !label) });
  const known = kinds.filter((kind) => types.some((t) => t.name === kind));
  const select = h(
    "select",
    { name: `${part}-type` },
    known.map((kind) => h("option", { value: kind }, kind)),
  );
  const fields = h("div", { className: "stack" });
  const said = h("div", { className: "stack" });
  let inputs = [];
  const fit = () => {
    const type = types.find((t) => t.name === select.value);
    inputs = (type?.properties ?? []).map((property) => ({
      property,
      input: field(property, { list: lists[property.name] }),
    }));
    const drawn = (required) =>
      inputs
        .filter(({ property }) => matters(property) === required)
        .map(({ property, input }) => labelled(property, input));
    const more = drawn(false);
    fields.replaceChildren(
      h("small", {}, type?.doc ?? ""),
      h("div", { className: "fields" }, drawn(true)),
      more.length
        ? h("details", {}, h("summary", {}, "More settings"), h("div", { className: "fields" }, more))
        : "",
    );
  };
  const body = h(
    "div",
    { className: "stack" },
    known.length > 1 && h("label", {}, "Type", select),
    fields,
    said,
  );
  const turn = () => (body.hidden = !box.checked);
  select.onchange = fit;
  box.onchange = turn;
  fit();
  turn();
  return {
    part,
    element: label
      ? h("fieldset", { className: "stack part" }, h("label", { className: "choice" }, box, label), body)
      : body,
    on: () => box.checked,
    complete: () =>
      !box.checked || inputs.every(({ property, input }) => !property.required || read(input).trim()),
    kind: () => select.value,
    values: () =>
      Object.fromEntries(
        inputs
          .map(({ property, input }) => [property.name, read(input).trim()])
          .filter(([, value]) => value !== ""),
      ),
    /** Shows a mistake, or none. */
    said(mistake) {
      said.replaceChildren(...(mistake ? [note("error", words(mistake.what), words(mistake.advice))] : []));
      return true;
    },
  };
}

/** A machine joins by a command that needs a shell on it: the page shows it, and waits for the node. */
function newNode(screen, known) {
  const added = screen.nodes.filter((n) => !known.includes(n.name));
  const step = (text, line) => h("li", {}, h("p", {}, text), command(line));
  return h(
    "section",
    { className: "card stack", "data-key": "new-node" },
    h("h2", {}, "A node"),
    h(
      "ol",
      { className: "stack numbered" },
      step("On a node, as root, make a token:", "wolfpack node token"),
      step(
        "On the new machine, as root, paste what that printed. It looks like this:",
        "wolfpack node join wolfpack1-…",
      ),
    ),
    h(
      "div",
      { "aria-live": "polite" },
      added.length
        ? added.map((n) =>
            note(
              "info",
              `Node ${n.name} has joined.`,
              h("a", { className: "plain-link", href: `#/node/${part(n.name)}` }, "Open it"),
            ),
          )
        : h(
            "p",
            { className: "soft row" },
            icon("busy"),
            "Waiting for a new node. It appears here by itself.",
          ),
    ),
  );
}
