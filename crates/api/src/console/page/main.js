// The frame: who is there, which page is shown, and whether there is contact with a node.

import { access } from "./access.js";
import { ask, follow, get, listen, on, screen, session, stop } from "./api.js";
import { check } from "./check.js";
import { create } from "./create.js";
import { fill, h, icon, note, words } from "./dom.js";
import { door, login } from "./door.js";
import { learnAddresses, leave, links } from "./elsewhere.js";
import { events } from "./events.js";
import { group } from "./group.js";
import { incidents } from "./incidents.js";
import { groups, networks, nodes } from "./lists.js";
import { node } from "./node.js";
import { notifications } from "./notifications.js";
import { overview } from "./overview.js";
import { quorum } from "./quorum.js";
import { disks } from "./storage.js";
import { at, now } from "./time.js";
import { updates } from "./updates.js";

const PAGES = {
  "": overview,
  group,
  node,
  incidents,
  events,
  check,
  create,
  quorum,
  groups,
  nodes,
  disks,
  networks,
  access,
  notifications,
  updates,
};
const MENU = [
  ["", "Overview", "overview"],
  ["groups", "Groups", "groups"],
  ["nodes", "Nodes", "nodes"],
  ["disks", "Disks", "disks"],
  ["networks", "Networks", "networks"],
  ["incidents", "Incidents", "incidents"],
  ["events", "Events", "events"],
  ["check", "Check", "check"],
  ["quorum", "Cluster", "quorum"],
  ["updates", "Updates", "updates"],
  ["notifications", "Notifications", "notifications"],
  ["access", "Access", "user"],
  ["create", "New", "create"],
];
/** Under which entry of the menu the others are. */
const UNDER = { group: "groups", node: "nodes" };
/** Before the title, so that it is seen among the tabs of a browser. */
const MARKS = { error: "✕ ", warning: "⚠ ", busy: "… " };
/** News that come together are shown together; a large cluster is asked less often. */
const CALM_MS = 40;
const SHARE = 2;
/** So long a lost node is waited for before another one is tried. */
const ELSEWHERE_MS = 3000;

const app = document.getElementById("app");
const frame = {
  live: h("div", { className: "live" }),
  lost: h("div", { className: "lost", role: "alert", hidden: true }),
};
let main;
let page;
let seen;
let lost_since;

function shell() {
  main = h("main", { id: "main", tabindex: "-1" });
  const items = MENU.map(([name, label, shape]) =>
    h("a", { href: `#/${name}`, "data-page": name }, icon(shape), label),
  );
  frame.cluster = h("span", {}, "Wolfpack");
  const skip = (event) => {
    event.preventDefault();
    main.focus();
  };
  app.replaceChildren(
    h("a", { className: "skip", href: "#main", onclick: skip }, "Skip to the content"),
    h(
      "header",
      { className: "bar" },
      h(
        "a",
        { className: "home", href: "#/" },
        h("img", { src: "/console/icon.svg", alt: "" }),
        frame.cluster,
      ),
      h("nav", { "aria-label": "Pages" }, items),
      frame.live,
      account(),
    ),
    frame.lost,
    main,
  );
}

/** Who is logged in, until when, and the way out. */
function account() {
  const about = h("div", { id: "account", popover: "auto", className: "card stack" });
  const button = h(
    "button",
    { type: "button", className: "plain", popovertarget: "account", "aria-label": "Account" },
    icon("user"),
  );
  const end = async () => {
    try {
      await ask("DELETE", "/v1/login");
      session.clear();
      stranger();
    } catch (problem) {
      if (problem.status !== 401) about.append(note("error", words(problem.message), words(problem.advice)));
    }
  };
  get("/v1/login")
    .then(({ user, right, ends_ms }) =>
      about.replaceChildren(
        h("strong", { className: "text" }, user),
        h("span", {}, `Right: ${right}`),
        h("small", {}, `Logged in until ${at(ends_ms * 1000)}`),
        h("button", { type: "button", onclick: end }, "Log out"),
      ),
    )
    .catch(() => {});
  return [button, about];
}

/** The page that the address names. */
function open() {
  const [name, ...names] = location.hash.replace(/^#\/?/, "").split("/").map(decodeURIComponent);
  const first = page === undefined;
  page = (PAGES[name] ?? overview)(names, redraw);
  for (const item of document.querySelectorAll("nav a")) {
    if (item.dataset.page === (UNDER[name] ?? name)) item.setAttribute("aria-current", "page");
    else item.removeAttribute("aria-current");
  }
  document.querySelector("nav a[aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  entitle();
  main.replaceChildren(h("p", { className: "soft" }, "…"));
  scrollTo(0, 0);
  // Who cannot see hears that this is another page.
  if (!first) main.focus({ preventScroll: true });
  redraw();
}

function entitle() {
  const mark = MARKS[seen?.verdict.severity] ?? "";
  document.title = `${mark}${page.title} – ${seen?.cluster ?? "Wolfpack"}`;
}

let waiting = false;
let again = false;

/** Shows what is so now. What comes meanwhile is shown right after. */
async function redraw() {
  if (waiting) {
    again = true;
    return;
  }
  waiting = true;
  do {
    again = false;
    const mine = page;
    const began = performance.now();
    let pause_ms = CALM_MS;
    try {
      seen = await screen();
      tick();
      const drawn = [await mine.draw(seen)].flat(3).filter(Boolean);
      if (mine === page) {
        fill(main, drawn);
        entitle();
      }
      frame.cluster.textContent = seen.cluster ?? "Wolfpack";
      pause_ms = Math.max(CALM_MS, SHARE * (performance.now() - began));
    } catch (problem) {
      if (problem.status === undefined) console.error(problem);
      if (!problem.lost && problem.status !== 401 && mine === page)
        fill(main, [note("error", h("h1", {}, words(problem.message)), words(problem.advice ?? ""))]);
    }
    await new Promise((done) => setTimeout(done, pause_ms));
  } while (again && page);
  waiting = false;
}

/** The right end of the bar, each second. */
function tick() {
  const lost = lost_since !== undefined;
  const who = lost ? "No contact" : seen ? `Live from ${seen.seen_by}` : "Connecting";
  const tone = lost ? "error" : seen ? "info" : "busy";
  const said = [
    h("span", { className: `state ${tone}` }, icon(tone), h("b", {}, who)),
    h("small", {}, at(now())),
  ];
  fill(frame.live, said);
  frame.lost.hidden = !lost;
  // Nobody is to take an old "everything is served" for news.
  main.classList.toggle("stale", lost);
  if (lost) {
    const text = `No answer from node ${seen?.seen_by ?? ""} since ${at(lost_since * 1000)}: what is shown may be out of date. The page tries again by itself.`;
    fill(frame.lost, [h("span", {}, text), ...links(seen)]);
  }
}

on.contact = (there) => {
  if (there) lost_since = undefined;
  else lost_since ??= Date.now();
  tick();
  // The node may only be busy with a form's job, and the form would be lost.
  const wanted = () => lost_since !== undefined && !document.querySelector("dialog[open] [data-key=plan]");
  if (!there && Date.now() - lost_since > ELSEWHERE_MS) leave(seen, wanted);
};

/** Nobody is logged in, or not any more. */
function stranger(problem) {
  stop();
  page = undefined;
  seen = undefined;
  document.title = "Wolfpack";
  door(app, begin, problem);
}

function begin() {
  shell();
  open();
  follow();
  learnAddresses();
}

on.stranger = () => page && stranger({ message: "Your session is over", advice: "Log in again." });
listen(() => page && redraw());
addEventListener("hashchange", () => (/^#\w+=/.test(location.hash) ? enter() : page && open()));
setInterval(() => page && tick(), 1000);

/** A link that is good once, a session from another node, or the one that there is. */
async function enter() {
  const [, kind, secret, rest] = location.hash.match(/^#(login|session)=([^&]+)&?(\/.*)?$/) ?? [];
  try {
    if (secret) {
      history.replaceState(null, "", rest ? `/console#${rest}` : "/console");
      if (kind === "login") await login("/console/login", { code: secret });
      else await login("/v1/login", { token: secret });
    } else {
      await get("/v1/login");
    }
  } catch (problem) {
    if (secret) return stranger(problem);
    if (problem.status === 401) return stranger();
  }
  begin();
}

enter();
