/* The list of what has happened, with an explanation of each election. */

import { element, reconcile, write } from "./dom.js";
import { elapsed } from "./format.js";
import { isDescribed } from "./recording.js";
import { countUntil } from "./search.js";
import { latestAndWorst } from "./shorten.js";
import { icon } from "./signs.js";

const SHOWN = 60;
const UNKNOWN_CAUSE = /killed, or ha(s|ve) crashed$/; // the log of supervisord tells more
const STEP_SECONDS = 2;
const MARGIN_MS = 2;
/* The messages whose ways a replay shows in full, and the end at which the winner is. */
const BALLOTS = [["PreVote", "from"], ["PreVoteResponse", "to"], ["RequestVote", "from"], ["RequestVoteResponse", "to"]];

export class Feed {
  constructor(list, page) {
    this.list = list;
    this.page = page;
    this.severities = new WeakMap();
  }

  /* Draws the last events up to a time. A replay keeps all in place, with the button that began it, and
     fades the events that are yet to come. */
  draw(t) {
    const { recording, player } = this.page;
    const until = player.script ? Infinity : t;
    const logged = recording.incidents.filter((incident) => incident.t_ms <= until);
    const live = latestAndWorst(recording.feed.slice(0, countUntil(recording.feed, until)), SHOWN, (event) => this.severityOf(event))
      .filter((event) => !(UNKNOWN_CAUSE.test(event.text) && isDescribed(event, logged)));
    const events = [...live, ...logged.filter((incident) => !isDescribed(incident, live))].sort((a, b) => a.t_ms - b.t_ms).reverse();
    reconcile(this.list, new Map(events.map((event) => [event, event])), (event) => this.item(event), (item, event) => {
      write(item.querySelector("time"), recording.clockWithDate(event.t_ms));
      item.classList.toggle("later", event.t_ms > t);
      item.querySelector(".replay")?.toggleAttribute("hidden", !stepsOf(event, recording).some(({ kind }) => kind === "role"));
    });
  }

  /* The longest times without a leader are the worst events, and faults follow them. */
  severityOf(event) {
    if (event.kind !== "election") return event.is_fault ? 1 : 0;
    if (!this.severities.has(event)) this.severities.set(event, event.t_ms - (this.page.recording.beforeElection(event).lost_ms ?? event.began_ms));
    return this.severities.get(event);
  }

  item(event) {
    const more = element("div", { class: "more" }, element("time"));
    const [tone, sign] = event.is_fault === undefined ? ["", "star"] : event.is_fault ? ["bad", "alert"] : ["good", "check"];
    const text = event.text ?? `${event.node} transfers the leadership to ${event.target}`;
    const item = element("li", { class: `${event.kind} ${tone}`, "data-what": event.what ?? event.kind }, icon(sign), element("p", {}, text), more);
    if (event.kind === "election") this.explain(event, item, more);
    return item;
  }

  explain(election, item, more) {
    const reasons = element("ul", { hidden: "" }, ...election.details.map((line) => element("li", {}, line)));
    const why = element("button", { type: "button", class: "quiet", "aria-expanded": "false" }, "Why?");
    why.addEventListener("click", () => why.setAttribute("aria-expanded", String(!reasons.toggleAttribute("hidden"))));
    const replay = element("button", { type: "button", class: "quiet replay" }, "Replay slowly");
    replay.addEventListener("click", () => this.page.replay(scriptOf(election, this.page.recording)));
    item.querySelector("p").append(". ", element("b", {}, describeDuration(election, this.page.recording)));
    if (election.details.length) more.append(why);
    more.append(replay);
    item.append(reasons);
  }
}

/* A failover lasts from the loss of a leader, so it includes the time that the others need to notice that.
   If the majority was lost, or the same leader returned, no node could take over: that is an outage. */
export function describeDuration(election, recording) {
  const { lost_ms, leader, lostQuorum } = recording.beforeElection(election);
  if (lostQuorum && lost_ms === null) return "This ended an outage.";
  if (lost_ms !== null && (lostQuorum || leader === election.node)) return `The outage lasted ${elapsed(election.t_ms - lost_ms)}.`;
  return `The ${lost_ms === null ? "election" : "failover"} took ${elapsed(election.t_ms - (lost_ms ?? election.began_ms))}.`;
}

/* Returns the events during an election. The nodes' own are missing if no page was open, and after ten minutes. */
function stepsOf(election, { events }) {
  return events.slice(countUntil(events, election.began_ms - MARGIN_MS), countUntil(events, election.t_ms));
}

/* Returns the replay of an election. Its captions are the sentences of its events, the first of each sort. */
function scriptOf(election, recording) {
  const [from_ms, to_ms] = [election.began_ms - MARGIN_MS, election.t_ms + MARGIN_MS];
  const first = new Map();
  for (const event of stepsOf(election, recording)) {
    const isOfWinner = (event.candidate ?? event.node) === election.node;
    const sort = `${event.kind} ${event.role} ${event.pre_vote}`;
    if (event.text && event.kind !== "election" && (isOfWinner || event.is_fault) && !first.has(sort)) first.set(sort, event);
  }
  const captions = [...first.values()];
  const seconds = STEP_SECONDS * (captions.length + 1);
  const ballots = recording.messages.all.filter((sent) => sent.sent_ms > from_ms && sent.received_ms !== null && sent.received_ms < to_ms);
  const stops = BALLOTS.flatMap(([type, end]) => {
    const message = ballots.find((ballot) => ballot.type === type && ballot[end] === election.node);
    return message ? [message.sent_ms, message.received_ms] : [];
  });
  return { from_ms, to_ms, seconds, captions, stops, only: (message) => !isRoutine(message, election) };
}

/* Tells whether a message only continues the replication of the former leader. */
function isRoutine({ type, term }, election) {
  return type.startsWith("AppendEntries") && term < election.term;
}
