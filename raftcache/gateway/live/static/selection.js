/* The selected nodes or the selected message, and the panel with their fields, or else with an overview. */

import { byId, element, reconcile, shape, write } from "./dom.js";
import { UNKNOWN, count, milliseconds, percent, share } from "./format.js";
import { describeMessage, detailsOf } from "./messages.js";
import { NODE_FIELDS } from "./node_fields.js";
import { dotOf } from "./signs.js";
import { counted } from "./widgets.js";

export class Selection {
  constructor(page) {
    this.page = page;
    this.names = new Set();
    this.message = null;
    byId("legend").append(...legend());
    byId("stage").addEventListener("keydown", (event) => event.key === "Escape" && this.select([]));
    page.onChange(() => {
      if (!page.isPast) this.message = null;
    });
  }

  select(names, message = null) {
    this.names = new Set(names);
    this.message = message;
    this.page.changed();
  }

  /* Selects a node, alone or with the others. A second click ends that. */
  chooseNode(id, isAdded = false) {
    const kept = isAdded || byId("several").checked ? this.names : new Set(this.names.size === 1 && this.names.has(id) ? [id] : []);
    if (!kept.delete(id)) kept.add(id);
    this.select(kept);
  }

  /* Stops the time, so that the message stays where it is. */
  chooseMessage(message) {
    this.page.player.play(false);
    this.select([], message);
  }

  nodesIn(view) {
    return view.nodes.filter((node) => this.names.has(node.id));
  }

  draw(view) {
    const nodes = this.nodesIn(view);
    const [title, fields] = this.message ? [this.message.type, this.fieldsOf(this.message)] : nodes.length ? describeNodes(nodes) : ["Overview", overviewOf(view)];
    write(byId("selection-title"), title);
    byId("actions").hidden = !nodes.length;
    byId("fields").classList.toggle("of-node", nodes.length === 1);
    byId("symbols").hidden = Boolean(this.message) || nodes.length > 0;
    const cells = fields.flatMap(([name, value]) => [[`dt ${name}`, name], [`dd ${name}`, String(value)]]);
    reconcile(byId("fields"), new Map(cells), (_, key) => element(key.slice(0, 2), { "data-field": key.slice(3) }), write);
  }

  fieldsOf(message) {
    const { from, to, term, sent_ms, received_ms } = message;
    return [
      ["meaning", describeMessage(message)], ["from", from], ["to", to], ["term", term], ...detailsOf(message),
      ["sent", this.page.recording.clock(sent_ms, 6)],
      ["arrived", received_ms === null ? "no arrival was recorded" : `after ${milliseconds(received_ms - sent_ms)}`],
    ];
  }
}

function describeNodes(nodes) {
  if (nodes.length === 1) return [`Node ${nodes[0].id}`, Object.entries(NODE_FIELDS).map(([name, field]) => [name, field(nodes[0])])];
  const fields = nodes.map((node) => [node.id, `${NODE_FIELDS.role(node)}, ${NODE_FIELDS.state(node)}`]);
  return [`${nodes.length} nodes`, fields];
}

function overviewOf({ leader, summary, may_fail, load, queues }) {
  const { keys, cache_bytes, cache_bytes_max, hit_percent, evictions } = load;
  return Object.entries({
    leader: leader ? `${leader.id}, term ${leader.term ?? UNKNOWN}` : summary ? "none" : UNKNOWN,
    "may fail": may_fail === null ? UNKNOWN : counted(may_fail, "node"),
    keys: count(keys),
    fill: cache_bytes_max ? share(cache_bytes, cache_bytes_max) : UNKNOWN,
    "hit ratio": percent(hit_percent),
    evictions: typeof evictions === "number" ? `${count(evictions)} per second` : UNKNOWN,
    queues: describeQueues(load, queues),
  });
}

/* Without a report of the queues, as in the past, only the jobs of native queues are counted. */
function describeQueues({ waiting_jobs, failed_jobs }, report) {
  if (report) return describeReport(report);
  if (!waiting_jobs && !failed_jobs) return UNKNOWN;
  return `native: ${count(waiting_jobs)} waiting, ${count(failed_jobs)} failed`;
}

/* A sum of zero is shown only if every queue was counted. */
function describeReport({ rows, longest, has_more_keys, has_more_groups }) {
  const isComplete = longest && !has_more_keys && !has_more_groups;
  const waitingIn = (queue) => (queue.needs_workers || !queue.waiting ? queue.waiting : null);
  const figures = { waiting: rows.map(waitingIn), failed: rows.map((queue) => queue.failed) };
  const parts = Object.entries(figures).flatMap(([state, jobs]) => {
    const sum = jobs.reduce((total, number) => total + (number ?? 0), 0);
    const isCounted = isComplete && jobs.length && !jobs.includes(null);
    return sum || isCounted ? [`${count(sum)} ${state}`] : [];
  });
  return parts.length ? (isComplete ? "" : "at least ") + parts.join(", ") : UNKNOWN;
}

/* Returns what explains the signs of the picture. */
function legend() {
  const entry = (name, sign, text, title = null) => element("li", { title },
    shape("svg", { width: 18, height: 18, viewBox: "-9 -9 18 18", "aria-hidden": "true" }, shape("g", { class: name }, sign)), text);
  const node = (name, text, title, part = "disc") => entry(`node ${name}`, shape("circle", { class: part, r: 7 }), text, title);
  const message = (name, text) => entry(`message ${name}`, dotOf(name, 5), text);
  return [
    element("ul", {}, node("leads", "leader", "It accepts the writes."), node("", "follower", "It keeps a copy."),
      node("pre_candidate", "asks for pre-votes"), node("candidate", "candidate", "It asks for votes."),
      node("warn", "not healthy", "It is cut off, behind or without a leader, or its disk is slow."), node("off bad", "down or paused"),
      node("", "election timer", "The time left until it asks for pre-votes. It grows while elections fail.", "timer")),
    element("ul", {}, message("heartbeat", "heartbeat"), message("entries", "log entries"), message("stored", "follower's answer"),
      message("pre-vote", "pre-vote request"), message("pre-answer", "pre-vote answer"), message("vote", "vote request"), message("answer", "vote answer")),
    element("p", { class: "hint" }, "Pre-vote: a node first asks whether it could win. Only then does it become a candidate."),
  ];
}
