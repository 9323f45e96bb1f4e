/* Finds out which message arrived when, from what its sender and its receiver have published. */

import { countUntil, insert } from "./search.js";

const KEPT = 60000;
const REPLICATION = new Set(["AppendEntries", "AppendEntriesResponse"]);
const SAMPLE_MS = 1000;
const OPEN_KEYS = 5000;
const USUAL_MS = 20; // more than a message takes, and less than the time between two heartbeats
const SHOWN_MS = 450; // how long a message is on the screen at least
const SLOWEST_MS = 1000; // messages that take longer are not drawn to their end

const sentAt = (message) => message.sent_ms;

export class Messages {
  constructor() {
    this.all = [];
    this.sent = new Map();
    this.arrivals = [];
    this.lastSample = new Map();
  }

  /* Adds an event of the kind `messages`. */
  add(event) {
    for (const [at, to, type, term, ...details] of event.sent) {
      this.addSent(at / 1000, event.node, to, type, term, details);
    }
    for (const [at, from, type, term, ...details] of event.received) {
      this.arrivals.push({ at: at / 1000, key: keyOf(from, event.node, type, term, details) });
    }
    if (this.all.length > KEPT) this.all.splice(0, KEPT / 10);
  }

  addSent(sent_ms, from, to, type, term, details) {
    const message = { sent_ms, received_ms: null, from, to, type, term, details, isSample: true };
    message.isHeartbeat = type === "AppendEntries" && details[1] === 0;
    if (REPLICATION.has(type)) {
      const lane = `${from} ${to} ${type} ${message.isHeartbeat}`;
      const last = this.lastSample.get(lane) ?? -Infinity;
      message.isSample = sent_ms >= last + SAMPLE_MS;
      if (message.isSample) this.lastSample.set(lane, sent_ms);
    }
    const key = keyOf(from, to, type, term, details);
    if (!this.sent.has(key)) this.sent.set(key, []);
    insert(this.sent.get(key), message, sentAt);
    insert(this.all, message, sentAt);
    if (this.sent.size > OPEN_KEYS) this.sent.delete(this.sent.keys().next().value);
  }

  /* Finds the sent message for each arrival. Call it when all events of a moment are there.

     The same message may be sent again and again. Messages keep their order, so the first one that
     can have taken so long is the right one, and the earlier messages were lost. */
  settle() {
    const waiting = [];
    for (const arrival of this.arrivals.sort((a, b) => a.at - b.at)) {
      const sent = this.sent.get(arrival.key) ?? [];
      const latest = countUntil(sent, arrival.at, sentAt) - 1;
      if (latest < 0) {
        waiting.push(arrival); // the sender's event comes later, or never
        continue;
      }
      const index = Math.min(latest, countUntil(sent, arrival.at - USUAL_MS, sentAt));
      sent[index].received_ms = arrival.at;
      sent.splice(0, index + 1);
    }
    this.arrivals = waiting.slice(-1000);
  }

  /* Returns the nodes whose positive answers of a type have reached a node between two times; null
     if the messages of that time were not recorded. */
  granted(node, type, from, to) {
    if (!this.all.length || this.all[0].sent_ms > from) return null;
    return this.all
      .slice(countUntil(this.all, from, sentAt), countUntil(this.all, to, sentAt))
      .filter((message) => message.to === node && message.type === type && message.details[0] && (message.received_ms ?? Infinity) <= to)
      .map((message) => message.from);
  }

  /* Returns the messages to draw at a time, each with the share of its way that it has covered.

     `onScreen` converts a time of the cluster to one of the screen. A message is drawn for a minimum
     time, because on one host it takes a fraction of a millisecond. */
  at(t, onScreen, isWanted) {
    const found = [];
    const now = onScreen(t);
    for (let n = countUntil(this.all, t, sentAt) - 1; n >= 0 && this.all[n].sent_ms > t - SLOWEST_MS; n -= 1) {
      const message = this.all[n];
      if (!isWanted(message)) continue;
      const sent = onScreen(message.sent_ms);
      const progress = (now - sent) / Math.max(onScreen(message.received_ms ?? message.sent_ms) - sent, SHOWN_MS);
      if (progress <= 1) found.push({ message, progress });
    }
    return found;
  }
}

function keyOf(...parts) {
  return parts.flat().join(" ");
}

/* Says what a message means. */
export function describeMessage({ type, details, isHeartbeat }) {
  const [first, second] = details;
  switch (type) {
    case "PreVote": return "would you vote for me?";
    case "PreVoteResponse": return first ? "I would" : "I would not";
    case "RequestVote": return "vote for me";
    case "RequestVoteResponse": return first ? "you have my vote" : "no vote";
    case "AppendEntries":
      if (isHeartbeat) return "heartbeat";
      return second === 1 ? `entry ${first + 1}` : `entries ${first + 1} to ${first + second}`;
    case "AppendEntriesResponse": return first ? `stored up to ${second}` : "does not fit my log";
    case "TimeoutNow": return "start an election now";
    default: return type;
  }
}

const LAST_ENTRY = ["last log index", "last log term"];
const DETAILS = {
  AppendEntries: ["previous index", "entries", "leader's commit", "read round"],
  AppendEntriesResponse: ["success", "match index", "read round"],
  PreVote: LAST_ENTRY,
  RequestVote: LAST_ENTRY,
  PreVoteResponse: ["vote granted"],
  RequestVoteResponse: ["vote granted"],
};

/* Returns the names and values of the details of a message. */
export function detailsOf({ type, details }) {
  return details.map((value, index) => [DETAILS[type]?.[index] ?? `field ${index + 1}`, value]);
}
