// The Cluster API of this node: questions, changes with their end, and news as they come.

import { heard } from "./time.js";

/** What the API says of a request that it did not carry out. */
export class Problem extends Error {
  constructor(status, body) {
    super(body.detail ?? "the node gave no answer");
    this.status = status;
    /** The node, or its cluster service, does not answer. */
    this.lost = status === 0 || body.type === "urn:wolfpack:problem:not-running";
    this.advice = body.advice ?? "";
    this.mistakes = body.mistakes ?? [];
  }
}

/** Called when nobody is logged in any more, and when contact is lost or back.
 * @type {{stranger: () => void, contact: (there: boolean) => void}} */
export const on = { stranger: () => {}, contact: () => {} };

/** The token of the session. Unlike a cookie, this storage is for one port alone. */
export const session = {
  get: () => localStorage.getItem("session"),
  set: (token) => localStorage.setItem("session", token),
  clear: () => localStorage.removeItem("session"),
};
const shown = () => (session.get() ? { Authorization: `Bearer ${session.get()}` } : {});

const TOML = "application/toml";
const PATIENCE_MS = 8000;
/** For what the cluster looks at from all sides. */
export const LONG_MS = 30_000;
const SCREEN_MS = 4000;

/** Asks, and gives back the answer as an object. `tag`: of what the change is of, as it was read. */
export const ask = async (method, path, body, options) => (await tagged(method, path, body, options)).value;
export const get = (path) => ask("GET", path);
/** An object with its tag: nobody's changes are undone by one who has not seen them. */
export const getTagged = (path) => tagged("GET", path);

/** Gives up a request after so long.
 * @type {(ms: number) => AbortSignal} */
// @ts-ignore: newer than the type checker of Debian 12.
export const within = (ms) => AbortSignal.timeout(ms);

/**
 * @param {string} method
 * @param {string} path
 * @param {object | string} [body] a text is sent as TOML
 * @param {{patience_ms?: number, tag?: string}} options
 */
async function tagged(method, path, body, { patience_ms = PATIENCE_MS, tag } = {}) {
  const headers = {
    ...shown(),
    ...(body !== undefined && { "Content-Type": typeof body === "string" ? TOML : "application/json" }),
    ...(tag && { "If-Match": tag }),
  };
  let answer;
  try {
    answer = await fetch(path, {
      method,
      body: typeof body === "string" ? body : JSON.stringify(body),
      headers,
      signal: within(patience_ms),
    });
  } catch {
    throw new Problem(0, { detail: "this node does not answer", advice: "the page tries again by itself" });
  }
  const value = await (answer.headers.get("Content-Type") === TOML
    ? answer.text()
    : answer.json().catch(() => ({})));
  if (answer.status === 401) {
    // A wrong link or password does not end the session that there is.
    if (method !== "POST" || !path.endsWith("/login")) session.clear();
    on.stranger();
  }
  if (!answer.ok) throw new Problem(answer.status, value);
  return { value, tag: answer.headers.get("ETag") };
}

export const part = encodeURIComponent;

/** Asks again while there is no answer: a change may move the very address that it was sent to.
 * @param {() => Promise<any>} request */
async function persist(request) {
  for (let tries = 5; ; tries--) {
    try {
      return await request();
    } catch (problem) {
      if (!problem.lost || !tries) throw problem;
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

/** Makes a change and follows it to its end.
 * @param {(progress: string) => void} told called with each sentence about how far it is */
export async function change(method, path, body, told = () => {}) {
  const send = () => ask(method, path, body ?? {}, { patience_ms: LONG_MS });
  const repeatable = /\/(online|offline|pause)$/.test(path) || body?.to;
  let operation = await (repeatable ? persist(send) : send());
  while (operation.state === "running") {
    told(operation.progress);
    operation = await persist(() => get(`/v1/operations/${part(operation.id)}?wait=1`));
  }
  tell(null);
  if (operation.state === "failed") throw new Problem(409, operation.problem ?? {});
  return operation;
}

/** News of the cluster: `listen` is called for each event, and also when nothing happens for a while. */
const PULSE_MS = 5000;
const listeners = new Set();
let stream;
let last = 0;

export function listen(listener) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

const tell = (event) => listeners.forEach((listener) => listener(event));

export function follow() {
  stream?.abort();
  stream = new AbortController();
  read(stream.signal);
}

/** Reads server-sent events until `signal` ends it. An `EventSource` cannot send the token. */
async function read(signal) {
  let place = "";
  while (!signal.aborted) {
    try {
      const headers = { ...shown(), ...(place && { "Last-Event-ID": place }) };
      const answer = await fetch("/v1/events/stream", { headers, signal });
      if (!answer.ok || !answer.body) throw new Problem(answer.status, {});
      tell(null);
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      let rest = "";
      for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
        const messages = (rest + piece.value).split("\n\n");
        rest = messages.pop() ?? "";
        for (const message of messages) {
          const field = (name) =>
            message
              .split("\n")
              .find((l) => l.startsWith(name))
              ?.slice(name.length);
          place = field("id: ") ?? place;
          const data = field("data: ");
          if (!data || field("event: ")) continue;
          last = Date.now();
          tell(JSON.parse(data));
        }
      }
    } catch {
      // The pulse notices what is wrong, and says it.
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

setInterval(() => {
  if (stream && !document.hidden && Date.now() - last > PULSE_MS - 500) tell(null);
}, PULSE_MS);

/** A node that loses its power closes no connection, so only a question shows that it is gone. */
const PING_MS = 1000;
let is_pinging = false;
let was_silent = false;
setInterval(async () => {
  if (!stream || document.hidden || is_pinging) return;
  is_pinging = true;
  try {
    // The smallest file of the page: it costs the cluster service nothing.
    await fetch("/console/icon.svg", { cache: "no-store", signal: within(PING_MS) });
    if (was_silent) tell(null);
    was_silent = false;
  } catch {
    was_silent = true;
    on.contact(false);
  }
  is_pinging = false;
}, PING_MS);

// A page that nobody sees keeps none of the few connections that a browser has.
document.addEventListener("visibilitychange", () => {
  if (!stream) return;
  if (document.hidden) stream.abort();
  else follow();
});

/** The first screen. It also says whether there is contact. */
export async function screen() {
  try {
    const screen = await ask("GET", "/console/screen", undefined, { patience_ms: SCREEN_MS });
    heard(screen.now_us);
    on.contact(true);
    return screen;
  } catch (problem) {
    if (problem.lost) on.contact(false);
    throw problem;
  }
}

export function stop() {
  stream?.abort();
  stream = undefined;
}
