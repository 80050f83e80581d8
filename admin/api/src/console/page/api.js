// The Cluster API of this node: questions, changes with their end, and news as they come.

import { heard } from "./time.js";

/** What the API says of a request that it did not carry out. */
export class Problem extends Error {
  constructor(status, body) {
    super(body.detail ?? "the node gave no answer");
    this.status = status;
    this.advice = body.advice ?? "";
    this.mistakes = body.mistakes ?? [];
  }
}

/** Called when nobody is logged in any more, and when contact is lost or back.
 * @type {{stranger: () => void, contact: (there: boolean) => void}} */
export const on = { stranger: () => {}, contact: () => {} };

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
 * @param {object} [body]
 * @param {{patience_ms?: number, tag?: string}} options
 */
async function tagged(method, path, body, { patience_ms = PATIENCE_MS, tag } = {}) {
  const headers = {
    ...(body !== undefined && { "Content-Type": "application/json" }),
    ...(tag && { "If-Match": tag }),
  };
  let answer;
  try {
    answer = await fetch(path, {
      method,
      body: body === undefined ? undefined : JSON.stringify(body),
      headers,
      signal: within(patience_ms),
    });
  } catch {
    throw new Problem(0, { detail: "this node does not answer", advice: "the page tries again by itself" });
  }
  const value = await answer.json().catch(() => ({}));
  if (answer.status === 401) on.stranger();
  if (!answer.ok) throw new Problem(answer.status, value);
  return { value, tag: answer.headers.get("ETag") };
}

export const part = encodeURIComponent;

/** Makes a change and follows it to its end.
 * @param {(progress: string) => void} told called with each sentence about how far it is */
export async function change(method, path, body, told = () => {}) {
  let operation = await ask(method, path, body ?? {}, { patience_ms: LONG_MS });
  while (operation.state === "running") {
    told(operation.progress);
    operation = await ask("GET", `/v1/operations/${part(operation.id)}?wait=1`);
  }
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
  stream?.close();
  stream = new EventSource("/v1/events/stream");
  stream.onmessage = (message) => {
    last = Date.now();
    tell(JSON.parse(message.data));
  };
  // After an answer that is none the browser gives up: the pulse begins anew.
  stream.onopen = () => tell(null);
}

setInterval(() => {
  if (!stream || document.hidden) return;
  if (stream.readyState === EventSource.CLOSED) follow();
  if (Date.now() - last > PULSE_MS - 500) tell(null);
}, PULSE_MS);
// A page that nobody sees keeps none of the few connections that a browser has.
document.addEventListener("visibilitychange", () => {
  if (!stream) return;
  if (document.hidden) stream.close();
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
    if (problem.status === 0) on.contact(false);
    throw problem;
  }
}

export function stop() {
  stream?.close();
  stream = undefined;
}
