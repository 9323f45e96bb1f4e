/* What all parts of the page share: the recording, the shown time, the connection and the token. */

import { Access } from "./access.js";
import { Connection } from "./connection.js";
import { confirm } from "./dialogs.js";
import { Player } from "./player.js";
import { Recording } from "./recording.js";
import { ask, Failure } from "./requests.js";
import { Tabs } from "./tabs.js";

const NOT_CONNECTED = {
  connecting: "Connecting to the gateway.",
  lost: "The connection to the gateway is lost. The page keeps trying.",
  refused: "This gateway needs a token that may read. Press Token to enter one.",
};

export class PageContext {
  constructor() {
    this.changeListeners = [];
    this.eventListeners = [];
    this.recording = new Recording();
    this.connectionState = "connecting";
    this.confirm = confirm;
    this.queues = null; // the latest report of the queues; events have no names of keys
    this.access = new Access();
    this.access.listeners.push(() => this.changed());
    this.player = new Player(() => this.changed());
    this.tabs = new Tabs(() => this.changed());
    this.connection = new Connection("api/v1/events", this.access, (events) => this.take(events), (state) => this.setState(state));
  }

  start() {
    this.connection.open();
    this.changed();
  }

  get tab() {
    return this.tabs.name;
  }

  get isPast() {
    return !this.player.isLive;
  }

  get isRecording() {
    return this.connectionState === "closed";
  }

  /* Returns why the present state of the cluster is not known; "" while events arrive. */
  get outage() {
    const command = this.recording.members.at(-1)?.gateway?.start_command;
    if (this.connectionState === "lost" && command) return `The connection to the gateway is lost. If it is down, run "${command}".`;
    if (this.connectionState === "forbidden") return `The gateway refuses this page: ${this.connection.reason.replaceAll("`", '"')}.`;
    return NOT_CONNECTED[this.connectionState] ?? "";
  }

  /* Returns why nothing can be changed now; "" if it can. */
  refusal() {
    if (this.isRecording) return "This is a recorded run. Press Live to return to the cluster.";
    if (this.isPast) return "The past is shown. Press Live to make changes.";
    return this.outage || this.access.reason;
  }

  /* Returns the cluster at the time that is shown. */
  view() {
    const { recording, player } = this;
    if (this.isPast) return recording.at(Math.max(recording.first_ms, Math.min(player.time(), recording.last_ms)));
    const now = player.time();
    const view = recording.at(now, !this.outage && !recording.isSampled(now));
    return { ...view, queues: view.leader ? this.queues : null };
  }

  /* Calls a function whenever tab, token, connection or the way of playing have changed. */
  onChange(listener) {
    this.changeListeners.push(listener);
  }

  /* Calls a function with the events of each frame. */
  onEvents(listener) {
    this.eventListeners.push(listener);
  }

  watch(prefix) {
    this.connection.watch(prefix);
  }

  /* Plays a span of time slowly, with captions, and then returns to the present: see `Player.replay`. */
  replay(script) {
    this.tabs.show("cluster");
    document.getElementById("picture").scrollIntoView({ block: "nearest" });
    return this.player.replay(script);
  }

  /* Shows a recorded run instead of the cluster. At its end, the charts and the list have all of it. */
  open(recording) {
    this.recording = recording;
    this.connection.end();
    this.player.seek(recording.last_ms, { speed: 1 });
  }

  take(events) {
    this.recording.addAll(events);
    this.recording.trim();
    this.updateIncidents();
    if (this.recording.last_ms !== null) this.player.synchronize(this.recording.last_ms);
    if (this.access.isUnanswered) this.access.check();
    for (const listener of this.eventListeners) listener(events);
  }

  /* Adds what the gateway has sampled while this page was closed, hidden or disconnected. */
  async addLastHour() {
    try {
      const events = await ask(this.access, "GET", "events/last-hour");
      if (!this.isRecording) this.recording.addAll(events);
      this.changed();
    } catch (error) {
      if (!(error instanceof Failure)) throw error; // otherwise the next connection tries again
    }
  }

  /* Loads the incidents, and the listed events of the last hour, when the gateway has counted a new one. */
  async updateIncidents() {
    const count = this.recording.members.at(-1)?.incidents;
    if (count === undefined || count === this.incidentCount) return;
    this.incidentCount = count;
    try {
      const listed = count ? await ask(this.access, "GET", "events/incidents") : [];
      if (this.isRecording || count !== this.incidentCount) return;
      this.recording.incidents = [];
      this.recording.addAll(listed.map((event) => ({ kind: "incident", ...event })));
    } catch (error) {
      if (!(error instanceof Failure)) throw error; // otherwise the next connection tries again
    }
  }

  setState(state) {
    if (state === this.connectionState) return;
    this.connectionState = state;
    if (state === "connected") this.access.check(); // a gateway that has restarted may have other tokens
    if (state === "connected") this.addLastHour();
    else this.incidentCount = undefined;
    this.changed();
  }

  changed() {
    for (const listener of this.changeListeners) listener();
  }
}
