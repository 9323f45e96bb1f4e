/* Requests for JSON documents, and their repetition while a tab is shown. */

import { messageOf } from "./access.js";
import { percentEncoded } from "./bytes.js";

const TIMEOUT_MS = 60000;
const POLL_MS = 2000;
const NODE_TIMEOUT_MS = 2000; // the gateway's ANSWER_SECONDS

/* A failed request. `isUnknown`: if it was a write, it may have taken effect. */
export class Failure extends Error {
  constructor(message, status = 0) {
    super(message);
    this.status = status;
    this.isUnknown = [0, 500, 502, 504].includes(status);
  }

  /* The message for the last of several requests. "Nothing was changed" holds only for that request. */
  messageAfter(changes) {
    return changes ? `the next request has failed with "${this.message}"` : this.message;
  }
}

/* Returns the document of a response, or throws a Failure. `query` has bytes, numbers or booleans. */
export async function ask(access, method, path, { query = {}, body } = {}) {
  const parameters = Object.entries(query).map(([name, value]) => `${name}=${value instanceof Uint8Array ? percentEncoded(value) : value}`).join("&");
  const address = `api/v1/${path}${parameters && "?"}${parameters}`;
  let response;
  try {
    response = await access.request(method, address, body && JSON.stringify(body), AbortSignal.timeout(TIMEOUT_MS));
    if (response.ok) return await response.json();
  } catch {
    throw new Failure("the gateway does not answer");
  }
  throw new Failure(await messageOf(response), response.status);
}

/* Yields the fields of each Server-Sent Event: lines such as `id` and `data`, and an empty line at the end. */
export async function* eventsOf(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { value, done } = await reader.read();
    if (done) return;
    const messages = (rest + value).split("\n\n");
    rest = messages.pop();
    for (const message of messages) yield new Map(message.split("\n").map((line) => line.split(/: (.*)/s, 2)));
  }
}

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/* Returns how long a request that inspects all nodes may wait for a silent one. */
export const silenceMs = (page) => (page.view().verdict === "ok" ? 0 : NODE_TIMEOUT_MS);

/* Runs `work` again and again while `isWanted()`. It waits at least `idleShare` times as
   long as the work has taken.

   `work` gets a function that tells whether its result is still needed. It returns false if it
   has failed. */
export class Poll {
  constructor(work, isWanted, idleShare = 2, timeoutMs = () => 0) {
    this.timeoutMs = timeoutMs; // how long a run may wait for a silent node, which is no load
    this.idleShare = idleShare;
    this.work = work;
    this.isWanted = isWanted;
    this.round = 0;
  }

  /* Runs it at once, instead of a run that is under way. */
  async now() {
    const round = ++this.round;
    const isCurrent = () => round === this.round;
    const began = performance.now();
    const timeoutMs = this.timeoutMs();
    const hasFailed = (await this.work(isCurrent)) === false;
    const busyMs = performance.now() - began - Math.max(timeoutMs, this.timeoutMs());
    await sleep(hasFailed ? POLL_MS : Math.max(POLL_MS, this.idleShare * busyMs));
    while (isCurrent() && (document.hidden || !this.isWanted())) await sleep(POLL_MS);
    if (isCurrent()) this.now();
  }
}
