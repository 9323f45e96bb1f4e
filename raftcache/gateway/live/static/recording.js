/* Keeps the events of a cluster, and tells what was the case at any time.

   The events are those of `bin/cluster events --all --json` and of the live page. */

import { Messages } from "./messages.js";
import { insert, lastUntil, countUntil } from "./search.js";

const KEPT_MS = 10 * 60 * 1000;
const SILENT_MS = 1500;
const LAG_ENTRIES = 50;
const CANDIDATES = new Set(["candidate", "pre_candidate"]);
const PROCESS_AFTER = { kill: "ended", stop: "stopped", pause: "paused" };
const IN_FEED = new Set(["election", "process", "fault_set", "fault_cleared", "transfer"]);

export class Recording {
  constructor() {
    this.events = [];
    this.nodes = new Map();
    this.members = [];
    this.feed = [];
    this.votes = [];
    this.logs = [];
    this.messages = new Messages();
    this.first_ms = null;
    this.last_ms = null;
    this.cluster = "";
    this.wallOffset_ms = null;
  }

  /* Adds events of one moment or more, in any order. */
  addAll(events) {
    for (const event of events) this.add(event);
    this.messages.settle();
  }

  add(event) {
    if (typeof event.t_ms !== "number") return;
    insert(this.events, event);
    if (event.kind === "log") {
      insert(this.logs, event);
      return;
    }
    if (event.kind === "election") insert(this.feed, event);
    else if (event.fault) this.addFault(event);
    else if (event.node || event.kind === "members") this.addOfNode(event);
    if (event.kind === "election" && event.t_ms < (this.first_ms ?? Infinity)) return;
    this.first_ms = Math.min(this.first_ms ?? event.t_ms, event.t_ms);
    this.last_ms = Math.max(this.last_ms ?? event.t_ms, event.t_ms);
  }

  /* Adds a fault of a chaos run, or its end. Such runs have no events about processes. */
  addFault(event) {
    insert(this.feed, event);
    const process = event.kind === "fault" ? PROCESS_AFTER[event.fault.action] : "running";
    if (process) for (const id of event.fault.targets) insert(this.node(id).processes, { t_ms: event.t_ms, process });
  }

  addOfNode(event) {
    if (event.kind === "members") {
      insert(this.members, event);
      this.cluster = event.cluster;
      if (event.wall_ms) this.wallOffset_ms = event.wall_ms - event.t_ms;
      return;
    }
    const node = this.node(event.node);
    if (event.kind === "state") insert(node.states, event);
    else if (event.kind === "status") insert(node.statuses, event);
    else if (event.kind === "messages") this.messages.add(event);
    else if (event.kind === "role") insert(node.roles, event);
    else if (event.kind === "vote_granted") insert(this.votes, event);
    if (IN_FEED.has(event.kind)) insert(this.feed, event);
  }

  node(id) {
    if (!this.nodes.has(id)) this.nodes.set(id, { id, states: [], statuses: [], roles: [], processes: [] });
    return this.nodes.get(id);
  }

  /* Forgets what is older than ten minutes. */
  trim() {
    const from = this.last_ms - KEPT_MS;
    if (this.first_ms === null || this.first_ms >= from - 10000) return;
    const lists = [this.events, this.members, this.votes, this.feed, this.logs];
    for (const node of this.nodes.values()) lists.push(node.states, node.statuses, node.roles, node.processes);
    for (const list of lists) list.splice(0, Math.max(0, countUntil(list, from) - 1));
    this.first_ms = from;
  }

  /* Returns the cluster as it was at a time. */
  at(t) {
    const members = lastUntil(this.members, t) ?? this.members[0];
    const ids = members ? members.nodes.map((node) => node.id) : [...this.nodes.keys()].sort();
    const nodes = ids.map((id) => this.nodeAt(id, t, members));
    const leaders = nodes.filter((node) => node.isUp && node.role === "leader");
    const leader = leaders.reduce((best, node) => (node.term > (best?.term ?? -1) ? node : best), null);
    const cuts = links(nodes);
    for (const node of nodes) judge(node, leader, nodes, cuts);
    return { t, cluster: this.cluster, nodes, leader, links: cuts, ...majority(nodes, leader) };
  }

  nodeAt(id, t, members) {
    const node = this.node(id);
    const state = lastUntil(node.states, t);
    const started_ms = lastUntil(node.processes, t)?.t_ms ?? -Infinity;
    const told = lastUntil(node.roles, t);
    const changed = told && told.t_ms > started_ms ? told : null; // not what it was before it ended
    const process = members?.nodes.find((one) => one.id === id)?.process ?? lastUntil(node.processes, t)?.process ?? "unknown";
    const isNewer = changed && (!state || changed.t_ms > state.t_ms);
    const found = { votes: [], log: [], match: {}, faults: [], voters: [], ...state };
    if (isNewer) Object.assign(found, { role: changed.role, term: changed.term, votes: changed.votes ?? [] });
    if (CANDIDATES.has(found.role)) found.votes = this.votesFor(id, found.role, changed?.t_ms ?? t, t);
    const isSilent = !isNewer && (!state || t - state.t_ms > SILENT_MS) && this.members.length > 0;
    return { ...found, id, process, isSilent, isUp: !isSilent && !["ended", "stopped", "paused"].includes(process) };
  }

  /* Returns the votes that a candidate has so far: its own, and those that have reached it. A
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

  /* Returns the next or previous event of the feed, seen from a time. */
  neighbour(t, direction) {
    const index = countUntil(this.feed, direction > 0 ? t + 0.5 : t - 0.5);
    return this.feed[direction > 0 ? index : index - 1] ?? null;
  }
}

/* Returns the faulty links, one for each direction. */
function links(nodes) {
  const found = new Map();
  for (const node of nodes) {
    for (const rule of node.isUp ? node.faults : []) {
      const [from, to] = rule.direction === "out" ? [node.id, rule.peer] : [rule.peer, node.id];
      const isCut = rule.drop === 1;
      const known = found.get(`${from} ${to}`);
      if (!known || isCut) found.set(`${from} ${to}`, { from, to, isCut, text: describeRule(rule) });
    }
  }
  return [...found.values()];
}

function describeRule(rule) {
  const parts = [];
  if (rule.drop) parts.push(rule.drop === 1 ? "cut" : `${Math.round(rule.drop * 1000) / 10} % lost`);
  if (rule.delay_ms || rule.jitter_ms) parts.push(`${rule.delay_ms ?? 0} ms late`);
  if (rule.duplicate) parts.push("duplicates");
  if (rule.reorder) parts.push("out of order");
  if (rule.bandwidth) parts.push("slow");
  return parts.join(", ");
}

/* Adds to a node what it is called: `condition` for programs, `label` for people. */
function judge(node, leader, nodes, cuts) {
  const others = nodes.filter((other) => other !== node);
  const isCutFrom = (other) =>
    cuts.some((one) => one.isCut && one.from === node.id && one.to === other.id)
    && cuts.some((one) => one.isCut && one.from === other.id && one.to === node.id);
  const behind = leader?.match[node.id] === undefined ? 0 : leader.last_index - leader.match[node.id];
  node.behind = behind;
  const labels = { ended: "killed", stopped: "stopped", paused: "paused", unknown: "no answer" };
  if (node.process in labels && !node.isUp) [node.condition, node.label] = [node.process, labels[node.process]];
  else if (node.isSilent) [node.condition, node.label] = ["silent", "no answer"];
  else if (others.length && others.every(isCutFrom)) [node.condition, node.label] = ["isolated", "isolated"];
  else if (behind > LAG_ENTRIES) [node.condition, node.label] = ["behind", `${behind} entries behind`];
  else [node.condition, node.label] = ["well", ""];
}

/* Tells whether the cluster can accept writes, and how many nodes may still fail. */
function majority(nodes, leader) {
  const voters = leader?.voters?.length ? leader.voters : nodes.find((node) => node.voters.length)?.voters ?? [];
  const size = voters.length || nodes.length;
  const quorum = Math.floor(size / 2) + 1;
  const able = nodes.filter(
    (node) => node.isUp && node.condition !== "isolated" && (!voters.length || voters.includes(node.id)),
  ).length;
  return { size, quorum, able };
}

/* Describes the state of the cluster in one sentence. */
export function summary(view) {
  if (!view.nodes.length) return "Waiting for the first events.";
  const { leader, able, quorum, size } = view;
  const spare = able - quorum;
  const up = able === size ? `all ${size} nodes are up` : `${able} of ${size} nodes are up and connected`;
  if (size === 1) return leader ? `${leader.id} is the only node, and works.` : "The only node does not answer.";
  if (spare < 0) return `No writes are possible: ${up}, and ${quorum} are needed.`;
  if (!leader || leader.condition === "isolated") return `No node leads at the moment: ${up}, and they are about to elect a leader.`;
  const rest = spare === 0 ? "one more failure would stop writes" : `${spare === 1 ? "one" : spare} may fail`;
  return `${leader.id} leads in term ${leader.term}: ${up}, and ${rest}.`;
}
