// The door: for who has no session, or whose session is over.

import { ask, LONG_MS, session } from "./api.js";
import { command, fill, h, note, words } from "./dom.js";

/** `enter`: called by who has logged in. `problem`: why somebody stands here who has tried to get in. */
export function door(app, enter, problem) {
  const said = h("div", { "aria-live": "polite" });
  const tell = (problem) =>
    fill(said, problem ? [note("error", h("strong", {}, problem.message), words(problem.advice))] : []);
  tell(problem);

  const field = (name, type, autocomplete) =>
    h("input", { name, type, autocomplete, required: true, autocapitalize: "off", spellcheck: "false" });
  const user = field("user", "text", "username");
  const password = field("password", "password", "current-password");
  const token = field("token", "password", "off");
  const form = (body, ...fields) => {
    const go = h("button", { className: "main" }, "Log in");
    const send = async (event) => {
      event.preventDefault();
      go.disabled = true;
      try {
        await login("/v1/login", body());
        enter();
      } catch (problem) {
        tell(problem);
        go.disabled = false;
      }
    };
    return h("form", { className: "stack", onsubmit: send }, fields, go);
  };
  const asUser = form(
    () => ({ user: user.value, password: password.value }),
    h("label", {}, "User", user),
    h("label", {}, "Password", password),
  );
  const byToken = form(() => ({ token: token.value.trim() }), h("label", {}, "Token", token));
  app.replaceChildren(
    h(
      "main",
      { className: "door" },
      h(
        "div",
        { className: "row" },
        h("img", { src: "/console/icon.svg", alt: "", width: "40", height: "40" }),
        h("h1", {}, "Wolfpack"),
      ),
      said,
      h(
        "section",
        { className: "card stack" },
        h("h2", {}, "Log in as a user of this node"),
        asUser,
        h("details", {}, h("summary", {}, "Use a token"), byToken),
      ),
      h(
        "section",
        { className: "card stack" },
        h("h2", {}, "Or open a link"),
        h("p", {}, "Run this on a node, as root. It prints a link that logs you in:"),
        command("wolfpack console"),
      ),
    ),
  );
}

/** Begins a session. */
export async function login(path, body) {
  session.set((await ask("POST", path, body, { patience_ms: LONG_MS })).session);
}
