/* The connection to the gateway: one stream of events, which is closed while the page is hidden.

   EventSource can't send a token, so the stream is read with `fetch`. */

import { messageOf } from "./access.js";
import { eventsOf } from "./requests.js";

const RETRY_MS = 1000;
const SILENCE_MS = 10000; // a gateway that works sends something every second

export class Connection {
  /* `access` sends requests. `onEvents` takes lists of events. `onState` takes "connecting",
     "connected", "lost", "refused" (a token is needed), "forbidden" (see `reason`) or "closed". */
  constructor(url, access, onEvents, onState) {
    this.url = url;
    this.access = access;
    this.onEvents = onEvents;
    this.onState = onState;
    this.reason = "";
    this.last = 0;
    this.prefix = null;
    this.stream = null;
    this.timer = null;
    document.addEventListener("visibilitychange", () => (document.hidden ? this.suspend() : this.open()));
    window.addEventListener("pagehide", () => this.suspend());
    window.addEventListener("pageshow", () => this.open());
    access.listeners.push(() => (this.token !== access.token || !this.stream) && this.reopen());
  }

  open() {
    if (this.stream || document.hidden || this.isOff) return;
    clearTimeout(this.timer);
    this.token = this.access.token;
    this.stream = new AbortController();
    this.follow(this.stream);
  }

  /* Reads a stream to its end. Then opens the next one, unless this one was closed here. */
  async follow(stream) {
    let state = "lost";
    try {
      const query = new URLSearchParams({ after: this.last });
      if (this.prefix !== null) query.set("watch", this.prefix);
      this.expectData(stream);
      const response = await this.access.request("GET", `${this.url}?${query}`, undefined, stream.signal);
      if (response.ok) await this.read(response.body, stream);
      else if (response.status === 401) state = "refused";
      else if (response.status === 403) [state, this.reason] = ["forbidden", await messageOf(response)];
    } catch {
      // The connection was lost, or closed here.
    }
    if (this.stream !== stream) return;
    this.close();
    this.onState(state);
    if (state === "lost") this.timer = setTimeout(() => this.open(), RETRY_MS);
  }

  async read(body, stream) {
    for await (const fields of eventsOf(body)) {
      if (this.stream !== stream) return;
      this.expectData(stream);
      this.take(fields);
    }
  }

  /* Gives a stream up if it stays silent, as that of a gateway that hangs. */
  expectData(stream) {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => stream.abort(), SILENCE_MS);
  }

  take(fields) {
    if (fields.has("id")) this.last = Number(fields.get("id"));
    if (!fields.has("data")) return;
    this.onEvents(JSON.parse(fields.get("data")));
    this.onState("connected");
  }

  close() {
    clearTimeout(this.timer);
    const stream = this.stream;
    this.stream = null;
    stream?.abort();
  }

  /* Also receives the changes of keys with this prefix; null: of none. */
  watch(prefix) {
    if (prefix === this.prefix) return;
    this.prefix = prefix;
    this.reopen();
  }

  reopen() {
    this.close();
    this.open();
  }

  suspend() {
    this.close();
    if (!this.isOff) this.onState("connecting");
  }

  /* Ends the connection, to show a recorded run. */
  end() {
    this.isOff = true;
    this.close();
    this.onState("closed");
  }
}
