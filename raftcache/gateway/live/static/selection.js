/* The selected nodes or the selected message, and the panel with their fields. */

import { byId, element, reconcile, shape, write } from "./dom.js";
import { milliseconds } from "./format.js";
import { describeMessage, detailsOf } from "./messages.js";
import { NODE_FIELDS } from "./node_fields.js";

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
    const [title, fields] = this.message ? [this.message.type, this.fieldsOf(this.message)] : describeNodes(nodes);
    write(byId("selection-title"), title);
    byId("actions").hidden = !nodes.length;
    byId("fields").classList.toggle("of-node", nodes.length === 1);
    byId("legend").hidden = fields.length > 0;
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
  return [nodes.length ? `${nodes.length} nodes` : "Nothing selected", fields];
}

/* Returns what explains the signs of the picture. */
function legend() {
  const entry = (name, part, r, text) => element("li", {},
    shape("svg", { width: 20, height: 20, viewBox: "-10 -10 20 20", "aria-hidden": "true" }, shape("g", { class: name }, shape("circle", { class: part, r }))), text);
  const node = (name, text) => entry(`node ${name}`, "disc", 8, text);
  const message = (name, text) => entry(`message ${name}`, "dot", 5, text);
  return [
    element("p", { class: "hint" }, "Click a node for its fields and actions, or a message for its fields."),
    element("ul", {}, node("leads", "leader: accepts the writes"), node("", "follower: keeps a copy"), node("candidate", "candidate: asks for votes"),
      node("warn", "cut off, behind or without a leader"), node("off bad", "down or paused"), entry("node", "timer", 8, "time left until an election")),
    element("ul", {}, message("heartbeat", "heartbeat of the leader"), message("entries", "log entries"), message("stored", "answer of a follower"),
      message("vote", "request for a vote"), message("answer", "vote")),
  ];
}
