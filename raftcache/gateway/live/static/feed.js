/* The list of what has happened, with an explanation of each election. */

import { element, write } from "./dom.js";

const SHOWN = 40;

export class Feed {
  /* `onReplay` takes an event that the viewer wants to see again. */
  constructor(list, onReplay) {
    this.list = list;
    this.onReplay = onReplay;
    this.items = new Map();
  }

  /* Draws the last events of a recording up to a time. */
  draw(recording, t, clock) {
    const events = recording.feed.filter((event) => event.t_ms <= t).slice(-SHOWN).reverse();
    const wanted = new Set(events);
    for (const [event, item] of this.items) {
      if (wanted.has(event)) continue;
      item.remove();
      this.items.delete(event);
    }
    events.forEach((event, place) => {
      if (!this.items.has(event)) this.items.set(event, this.item(event));
      const item = this.items.get(event);
      write(item.firstChild, clock(event.t_ms)); // the time of day may become known later
      if (this.list.children[place] !== item) this.list.insertBefore(item, this.list.children[place] ?? null);
    });
  }

  item(event) {
    const time = element("time", {});
    const text = element("p", {}, describe(event));
    if (event.kind !== "election") return element("li", { class: isFault(event) ? `${event.kind} fault` : event.kind }, time, text);
    const replay = element("button", { type: "button", class: "quiet" }, "Replay slowly");
    replay.addEventListener("click", () => this.onReplay(event));
    const reasons = element("ul", {}, ...event.details.map((line) => element("li", {}, line)));
    const details = element("details", {}, element("summary", {}, "Why?"), reasons);
    return element("li", { class: "election" }, time, text, element("div", { class: "more" }, details, replay));
  }
}

/* Tells whether an event of the feed is a fault: not the end of one, and no election. */
export function isFault(event) {
  return ["fault", "fault_set"].includes(event.kind) || (event.kind === "process" && event.state !== "running");
}

/* Returns the sentence of an event. */
export function describe(event) {
  if (event.text) return event.text;
  switch (event.kind) {
    case "fault_set": return `${event.node}: ${describeRules(event.rules)}`;
    case "fault_cleared": return `${event.node}: the faults of its links are removed`;
    case "transfer": return `${event.node} transfers the leadership to ${event.target}`;
    case "fault": return `${event.fault.action} ${event.fault.targets.join(", ")}`;
    case "undone": return `${event.fault.action} ${event.fault.targets.join(", ")} : undone`;
    default: return `${event.node ?? ""} ${event.kind}`;
  }
}

function describeRules(rules) {
  const peers = (list) => [...new Set(list.map((rule) => rule.peer))].join(", ");
  const cuts = rules.filter((rule) => rule.drop === 1);
  const others = rules.filter((rule) => rule.drop !== 1);
  const parts = [];
  if (cuts.length) parts.push(`its links to ${peers(cuts)} are cut`);
  if (others.length) parts.push(`its links to ${peers(others)} are disturbed`);
  return parts.join(", ");
}
