/* Keeps the events of a cluster, and looks up what was the case at any time.

   Nothing is judged here: verdicts, conditions and rates are those of the events `health` and `load`.
   Events with `valid_ms` are samples, which the gateway takes every few seconds, also while no page is open. */

import { timeOfDay } from "./format.js";
import { agreeingStates } from "./log_agreement.js";
import { Messages } from "./messages.js";
import { countUntil, insert, lastUntil } from "./search.js";
import { shownVerdict } from "./signs.js";

export const KEPT_MS = 60 * 60 * 1000;
const DETAILS_KEPT_MS = 10 * 60 * 1000;
const SUMMARIES = new Set(["health", "load", "members", "history", "election", "transfer"]); // all else is a detail
const NEAR_MS = 1500; // a sample is not needed this near to a live event of its kind
export const VALID_MS = 5000; // the gateway repeats `health` and `load` every second
const SAME_FAULT_MS = 3000;
const SAME_ALARM_MS = 12000; // the gateway logs some changes of alarms only after two samples
const NOTICED_MS = 2000; // the gateway notices the loss of a leader within this time
const DATE = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });
const LOG_ENTRIES = 12; // as many as a state has
const CANDIDATES = new Set(["candidate", "pre_candidate"]);
const LISTS = { health: "healths", load: "loads", members: "members", fault: "faults", vote_granted: "votes", history: "feed", election: "feed", transfer: "feed" };
const LISTS_OF_NODE = { state: "states", status: "statuses", role: "roles" };
const NO_HEALTH = { verdict: "unknown", summary: "", tolerance: "", leader: null, may_fail: null, quorum: null, groups: [], links: [] };

const isSample = (event) => event?.valid_ms !== undefined;

/* Tells whether nothing is missing between two events `health` or `load`. */
export const areAdjacent = (earlier, later, valid_ms = VALID_MS) => later.t_ms - earlier.t_ms < (earlier.valid_ms ?? later.valid_ms ?? valid_ms);

/* Tells whether the other source, live events or log files, has the same incident. `others` are sorted by time. */
export function isDescribed({ t_ms, what, nodes }, others) {
  const span_ms = what.startsWith("alarm") ? SAME_ALARM_MS : SAME_FAULT_MS;
  const near = others.slice(countUntil(others, t_ms - span_ms), countUntil(others, t_ms + span_ms)).filter((event) => event.what === what);
  return nodes.every((name) => near.some((event) => event.nodes.includes(name)));
}

/* A gateway tells the events of the last hour again, and after its restart the last election. */
function isRepeated(event, earlier) {
  const distance = Math.abs(earlier.t_ms - event.t_ms);
  return earlier.kind === event.kind && (event.kind === "election" ? earlier.term === event.term && distance < 1000 : earlier.text === event.text && distance < 100);
}

export class Recording {
  constructor() {
    this.events = [];
    this.logs = [];
    this.incidents = []; // from the log files, so they may be much older than all events
    for (const name of Object.values(LISTS)) this[name] = [];
    this.losses = []; // when steps of plays have ended a leadership
    this.nodes = new Map();
    this.messages = new Messages();
    this.first_ms = null;
    this.last_ms = null;
    this.trimmed_ms = -Infinity;
    this.cluster = "";
    this.isCut = false; // whether the last line of its file was incomplete
    this.wallOffset_ms = null;
  }

  /* Adds events of one moment or more, in any order. */
  addAll(events) {
    for (const event of events) this.add(event);
    this.messages.settle();
  }

  add(event) {
    const { kind, t_ms } = event;
    if (typeof t_ms !== "number") return;
    if (kind === "incident") return insert(this.incidents, event);
    if (LISTS[kind] === "feed" && this.feed.some((earlier) => isRepeated(event, earlier))) return;
    if (["health", "load"].includes(kind) && !this.makeRoom(this[LISTS[kind]], event)) return;
    insert(this.events, event);
    if (kind === "log") insert(this.logs, event);
    if (kind === "messages") this.messages.add(event);
    if (Object.hasOwn(LISTS, kind)) insert(this[LISTS[kind]], event);
    if (Object.hasOwn(LISTS_OF_NODE, kind)) insert(this.node(event.node)[LISTS_OF_NODE[kind]], event);
    if (event.last_log_index) this.extendLog(event);
    if (kind === "members") this.cluster = event.cluster;
    if (event.play?.leader_lost_ms) this.addLoss(event.play.leader_lost_ms);
    if (event.wall_ms) this.setWallOffset(event.wall_ms - t_ms);
    if (kind === "log" || kind === "election") return; // they may be much older than all others
    // Before the first judgement, there is nothing to show.
    if (event === this.healths[0]) this.first_ms = t_ms;
    else this.first_ms ??= t_ms;
    this.last_ms = Math.max(this.last_ms ?? t_ms, t_ms);
  }

  /* The next election may have arrived first. As a new object, it is described again. */
  addLoss(lost_ms) {
    if (this.losses.includes(lost_ms)) return;
    this.losses.push(lost_ms);
    this.feed = this.feed.map((event) => (event.kind === "election" && event.t_ms >= lost_ms ? { ...event } : event));
  }

  /* Live events replace samples, whichever arrive first. Returns whether an event belongs into its list. */
  makeRoom(list, event) {
    const from = countUntil(list, event.t_ms - NEAR_MS);
    const near = list.slice(from, countUntil(list, event.t_ms + NEAR_MS));
    if (isSample(event)) return near.every((other) => isSample(other) && other.t_ms !== event.t_ms);
    list.splice(from, near.length, ...near.filter((other) => !isSample(other)));
    return true;
  }

  /* Tells whether only a sample describes a time. */
  isSampled(t) {
    return isSample(lastUntil(this.healths, t));
  }

  /* A state may be 100 ms old, so a candidate would seem to be behind its voters. Their events tell the ends of their logs. */
  extendLog({ t_ms, node, last_log_index, last_log_term }) {
    const { states } = this.node(node);
    const state = lastUntil(states, t_ms);
    const [index, term] = state?.log?.at(-1) ?? [];
    if (term !== last_log_term || index >= last_log_index) return;
    const added = Array.from({ length: Math.min(LOG_ENTRIES, last_log_index - index) }, (_, n) => [last_log_index - n, term, "kind unknown"]);
    insert(states, { ...state, t_ms, last_index: last_log_index, log: [...state.log, ...added.reverse()] });
  }

  /* Small differences are errors of measurement. They would change all times that are shown. */
  setWallOffset(offset_ms) {
    if (this.wallOffset_ms === null || Math.abs(offset_ms - this.wallOffset_ms) > 500) this.wallOffset_ms = offset_ms;
  }

  node(id) {
    if (!this.nodes.has(id)) this.nodes.set(id, { id, states: [], statuses: [], roles: [] });
    return this.nodes.get(id);
  }

  /* Forgets details after ten minutes, and the rest after an hour. */
  trim() {
    if (this.first_ms === null || this.last_ms < this.trimmed_ms + 10000) return;
    this.trimmed_ms = this.last_ms;
    const [from, detailsFrom] = [this.last_ms - KEPT_MS, this.last_ms - DETAILS_KEPT_MS];
    const cut = (list, t) => list.splice(0, Math.max(0, countUntil(list, t) - 1));
    for (const list of [this.healths, this.loads, this.members, this.feed]) cut(list, from);
    for (const list of [this.logs, this.votes]) cut(list, detailsFrom);
    for (const node of this.nodes.values()) for (const list of [node.states, node.statuses, node.roles]) cut(list, detailsFrom);
    this.events = this.events.filter(({ kind, t_ms }) => t_ms >= (SUMMARIES.has(kind) ? from : detailsFrom));
    this.first_ms = Math.max(this.first_ms, from);
  }

  /* How long a judgement holds. Recordings that no gateway has made only have its changes. */
  get valid_ms() {
    return this.members.length ? VALID_MS : Infinity;
  }

  /* Returns a time as text: of the day if that is known. */
  clock(t, digits = 3) {
    if (this.wallOffset_ms !== null) return timeOfDay(t + this.wallOffset_ms, digits);
    return `${((t - this.first_ms) / 1000).toFixed(digits)} s`;
  }

  /* Returns a time as text, with its date unless it is on the day of the last event. */
  clockWithDate(t) {
    const dateOf = (at) => DATE.format(at + this.wallOffset_ms);
    return this.wallOffset_ms === null || dateOf(t) === dateOf(this.last_ms) ? this.clock(t) : `${dateOf(t)}, ${this.clock(t)}`;
  }

  /* Returns the cluster as it was at a time. Unless `isKnown`, it only has the names of the nodes. */
  at(t, isKnown = true) {
    const last = lastUntil(this.healths, t);
    const health = isKnown && last && t - last.t_ms < (last.valid_ms ?? this.valid_ms) ? last : null;
    const members = lastUntil(this.members, t) ?? this.members[0];
    const load = lastUntil(this.loads, t);
    const unknown = (id) => ({ id, condition: "unknown", label: "", role: null, term: null, lag: null, alarms: null });
    const judged = health?.nodes ?? ((last ?? this.healths[0] ?? members)?.nodes ?? []).map(({ id }) => unknown(id));
    const reported = isSample(last) ? [] : judged.map(({ id }) => [id, lastUntil(this.node(id).states, t)]);
    const states = agreeingStates(reported, judged.find(({ id, role }) => id === health?.leader && role === "leader") ?? null);
    const nodes = judged.map((node) => ({
      ...this.nodeAt(node, t, states.get(node.id) ?? null),
      address: members?.nodes.find(({ id }) => id === node.id)?.address,
      load: (node.role !== null && load?.nodes[node.id]) || {},
    }));
    const gateway = members?.gateway && { ...members.gateway, isUp: isKnown && Math.abs(t - members.t_ms) < VALID_MS };
    const leader = nodes.find((node) => node.id === health?.leader) ?? null;
    return { ...(health ?? NO_HEALTH), t, nodes, gateway, load: (health && load) || {}, leader, isSlowMotion: Boolean(members?.slow_motion) };
  }

  /* Returns the state of the scenario that was played at a time, or null. The `events.jsonl` of a chaos run
     has no such states, but its faults may have captions. */
  playAt(t, mayBeOld = false) {
    const members = lastUntil(this.members, t);
    if (members) return mayBeOld || t - members.t_ms < VALID_MS ? members.play ?? null : null;
    if (!this.faults.some(({ fault }) => fault?.caption)) return null;
    const steps = this.faults.filter(({ fault }) => fault && !fault.skipped);
    const number = countUntil(steps, t);
    const [present, next] = [steps[number - 1]?.fault, steps[number]?.fault];
    const describe = (fault) => fault && `${fault.action} ${fault.targets.join(", ")}`;
    return { name: "scenario", phase: "playing", number, steps: steps.length, caption: present?.caption, step: describe(present), next_step: describe(next) ?? "the end" };
  }

  /* Adds to the judgement of a node what it has last reported. */
  nodeAt(judged, t, state = lastUntil(this.node(judged.id).states, t)) {
    const { statuses, roles } = this.node(judged.id);
    const status = this.isSampled(t) ? null : lastUntil(statuses, t);
    const votes = CANDIDATES.has(judged.role) ? this.votesFor(judged.id, judged.role, lastUntil(roles, t)?.t_ms ?? t, t) : [];
    return { log: [], match: {}, ...state, ...judged, votes, isUp: judged.role !== null, status };
  }

  /* Returns the votes that a candidate has so far: its own, and the votes that have reached it. A
     recording without messages only tells when they were granted. */
  votesFor(candidate, role, from, to) {
    const isPreVote = role === "pre_candidate";
    const received = this.messages.granted(candidate, isPreVote ? "PreVoteResponse" : "RequestVoteResponse", from, to);
    const voters = received ?? this.votes
      .slice(countUntil(this.votes, from - 1), countUntil(this.votes, to))
      .filter((vote) => vote.candidate === candidate && Boolean(vote.pre_vote) === isPreVote)
      .map((vote) => vote.node);
    return [...new Set([candidate, ...voters])];
  }

  /* Returns the times in which the shown verdict, leader and term stayed the same, without times of which nothing is known. */
  periods() {
    const found = [];
    for (const [n, health] of this.healths.entries()) {
      const { t_ms, leader, term } = health;
      const verdict = shownVerdict(health);
      const last = found.at(-1);
      const follows = last && areAdjacent(this.healths[n - 1], health, this.valid_ms);
      if (follows) last.to = t_ms;
      if (!follows || last.verdict !== verdict || last.leader !== leader || last.term !== term) found.push({ verdict, leader, term, from: t_ms, to: t_ms });
    }
    if (found.length) found.at(-1).to = Math.min(this.last_ms, found.at(-1).to + (this.healths.at(-1).valid_ms ?? this.valid_ms));
    return found;
  }

  /* Returns the last leader before an election, whether the quorum was lost since, and when that leader was
     lost: null if that was not recorded, or was noticed only when the election had begun. After a step of a
     play, it is the time of that step, from which the terminal counts too, in whole milliseconds. */
  beforeElection({ t_ms, began_ms }) {
    const periods = this.periods().filter((period) => period.from < t_ms);
    const last = periods.findLastIndex((period) => period.leader !== null);
    const without = periods.slice(last + 1);
    const isKnown = last >= 0 && without.every((period, n) => period.verdict !== "unknown" && period.from === periods[last + n].to);
    const isExact = isKnown && without[0]?.from <= began_ms + 1 && !this.isSampled(without[0].from);
    const lostQuorum = without.some(({ verdict }) => ["no quorum", "down"].includes(verdict));
    const previous = this.feed.findLast((event) => event.kind === "election" && event.t_ms < t_ms);
    const earliest_ms = Math.max(previous?.t_ms ?? 0, (without[0]?.from ?? began_ms) - NOTICED_MS);
    const step_ms = this.losses.findLast((at_ms) => earliest_ms <= at_ms && at_ms <= began_ms);
    const noticed_ms = isExact ? without[0].from : null;
    return { leader: periods[last]?.leader, lostQuorum, lost_ms: step_ms ? step_ms + (t_ms % 1) : noticed_ms };
  }

  /* Returns the events and incidents that have a place on the time axis. */
  marks() {
    const logged = this.incidents.filter((incident) => !isDescribed(incident, this.feed));
    return [...this.feed, ...logged].filter(({ t_ms }) => t_ms >= this.first_ms).sort((a, b) => a.t_ms - b.t_ms);
  }

  /* Returns the next or previous of these, seen from a time. */
  neighbour(t, direction) {
    const marks = this.marks();
    const index = countUntil(marks, direction > 0 ? t + 0.5 : t - 0.5);
    return marks[direction > 0 ? index : index - 1] ?? null;
  }

  /* Returns all that a file needs to show the same again. The feed may have an event that `trim` has removed. */
  saved() {
    return [...this.events.filter(({ kind }) => LISTS[kind] !== "feed"), ...this.feed, ...this.incidents].sort((a, b) => a.t_ms - b.t_ms);
  }
}
