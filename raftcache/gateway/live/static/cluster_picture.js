/* Draws a cluster: nodes in a ring, their links, and messages on the way.

   It knows nothing of where the data comes from: `draw` takes what `Recording.at` returns, and the
   messages of `Messages.at`. */

import { element, set, shape, write } from "./dom.js";
import { describeMessage } from "./messages.js";

const SYMBOLS = { ended: "✕", stopped: "■", paused: "❚❚", unknown: "?", silent: "?", isolated: "⊘", behind: "…" };
const ROLES = { leader: "leader", follower: "follower", candidate: "candidate", pre_candidate: "pre-vote", joining: "joining", removed: "removed" };
const KINDS = {
  PreVote: "vote", RequestVote: "vote", TimeoutNow: "vote",
  PreVoteResponse: "answer", RequestVoteResponse: "answer", AppendEntriesResponse: "stored",
};

export class ClusterPicture {
  /* `onChoose` is called with the name of a node that was clicked. */
  constructor(svg, onChoose = null) {
    this.svg = svg;
    this.onChoose = onChoose;
    this.nodes = new Map();
    this.links = new Map();
    this.dots = [];
    this.layers = ["links", "messages", "nodes"].map((name) => shape("g", { class: name }));
    svg.append(...this.layers);
  }

  /* Draws a view of the cluster. `chosen` are the names of the nodes that are marked. */
  draw(view, messages = [], chosen = new Set()) {
    const width = this.svg.clientWidth || 600;
    const places = placesOf(view.nodes, width);
    const height = places.height;
    set(this.svg, { viewBox: `0 0 ${width} ${height}`, height });
    this.drawLinks(view, places);
    this.drawNodes(view, places, chosen);
    this.drawMessages(messages, places);
  }

  drawLinks(view, places) {
    const wanted = new Map();
    const ids = view.nodes.map((node) => node.id);
    for (const [n, a] of ids.entries()) {
      for (const b of ids.slice(n + 1)) {
        const faults = view.links.filter((one) => (one.from === a && one.to === b) || (one.from === b && one.to === a));
        const concernsLeader = view.leader && [a, b].includes(view.leader.id);
        if (ids.length <= 7 || concernsLeader || faults.length) wanted.set(`${a} ${b}`, { a, b, faults });
      }
    }
    keep(this.links, wanted, (link) => link.group.remove());
    for (const [key, { a, b, faults }] of wanted) this.drawLink(this.link(key), places.at(a), places.at(b), { a, b, faults, view });
  }

  link(key) {
    if (!this.links.has(key)) {
      const line = shape("line");
      const label = shape("text", { class: "fault", "text-anchor": "middle" });
      const group = shape("g", {}, line, label);
      this.layers[0].append(group);
      this.links.set(key, { group, line, label });
    }
    return this.links.get(key);
  }

  drawLink(link, from, to, { a, b, faults, view }) {
    const cuts = faults.filter((one) => one.isCut);
    const state = cuts.length ? "cut" : faults.length ? "lossy" : "sound";
    const ends = view.nodes.filter((node) => [a, b].includes(node.id));
    const isIdle = ends.some((node) => !node.isUp);
    set(link.group, { class: `link ${state}${isIdle ? " idle" : ""}` });
    set(link.line, { x1: from.x, y1: from.y, x2: to.x, y2: to.y });
    set(link.label, { x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 + 5 });
    write(link.label, cuts.length === 1 ? `✕ ${cuts[0].from} → ${cuts[0].to}` : cuts.length ? "✕ cut" : faults[0]?.text ?? "");
  }

  drawNodes(view, places, chosen) {
    const wanted = new Map(view.nodes.map((node) => [node.id, node]));
    keep(this.nodes, wanted, (node) => node.group.remove());
    for (const node of view.nodes) this.drawNode(this.node(node.id), node, places, view, chosen.has(node.id));
  }

  node(id) {
    if (!this.nodes.has(id)) {
      const parts = {
        halo: shape("circle", { class: "halo" }),
        disc: shape("circle", { class: "disc" }),
        timer: shape("circle", { class: "timer" }),
        name: shape("text", { class: "name", "text-anchor": "middle" }, id),
        role: shape("text", { class: "role", "text-anchor": "middle" }),
        note: shape("text", { class: "note", "text-anchor": "middle" }),
        symbol: shape("text", { class: "symbol", "text-anchor": "middle" }),
      };
      const group = shape("g", {}, ...Object.values(parts));
      if (this.onChoose) this.makeButton(group, id);
      this.layers[2].append(group);
      this.nodes.set(id, { group, ...parts });
    }
    return this.nodes.get(id);
  }

  makeButton(group, id) {
    set(group, { role: "button", tabindex: 0 });
    group.addEventListener("click", () => this.onChoose(id));
    group.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" && event.key !== " ") return;
      event.preventDefault();
      this.onChoose(id);
    });
  }

  drawNode(parts, node, places, view, isChosen) {
    const { x, y } = places.at(node.id);
    const r = places.radius;
    const isLeader = node.isUp && node.role === "leader";
    const role = node.isUp ? ROLES[node.role] ?? "" : "";
    set(parts.group, {
      class: `node ${node.isUp ? node.role ?? "" : "off"} ${node.condition}${isChosen ? " chosen" : ""}`,
      "aria-label": `${node.id}: ${[role, node.label, node.term && `term ${node.term}`].filter(Boolean).join(", ")}`,
      "aria-pressed": this.onChoose ? String(isChosen) : null,
    });
    for (const [name, radius] of [["halo", r + 11], ["disc", r], ["timer", r + 5]]) set(parts[name], { cx: x, cy: y, r: radius });
    drawTimer(parts.timer, node, r + 5);
    set(parts.name, { x, y: role ? y - 1 : y + 5 });
    set(parts.role, { x, y: y + r * 0.42 });
    write(parts.role, isLeader ? "★ leader" : role);
    set(parts.symbol, { x: x + r * 0.8, y: y - r * 0.65 });
    write(parts.symbol, SYMBOLS[node.condition] ?? "");
    set(parts.note, { x, y: y + r + 25 });
    write(parts.note, noteOf(node, view));
  }

  drawMessages(messages, places) {
    while (this.dots.length < messages.length) this.dots.push(newDot(this.layers[1]));
    const said = new Set();
    this.dots.forEach((dot, index) => {
      const message = messages[index];
      const isKnown = message && places.has(message.from) && places.has(message.to);
      set(dot.group, { visibility: isKnown ? null : "hidden" });
      if (isKnown) drawDot(dot, message, places, said);
    });
  }
}

function noteOf(node, view) {
  if (node.label) return node.label;
  if (node.role === "leader") return `term ${node.term}`;
  if (node.role === "candidate" || node.role === "pre_candidate") {
    return `term ${node.term} · ${node.votes.length} of ${view.quorum} votes`;
  }
  return node.term === undefined ? "" : `term ${node.term}`;
}

/* The ring around a follower empties until it starts an election; each heartbeat fills it. */
function drawTimer(ring, node, radius) {
  const length = 2 * Math.PI * radius;
  const isWaiting = node.isUp && node.role !== "leader" && node.election_timeout_ms > 0;
  const left = isWaiting ? Math.max(0, 1 - node.election_ms / node.election_timeout_ms) : 0;
  set(ring, {
    visibility: isWaiting ? null : "hidden",
    "stroke-dasharray": `${(left * length).toFixed(1)} ${length.toFixed(1)}`,
    transform: `rotate(-90 ${ring.getAttribute("cx")} ${ring.getAttribute("cy")})`,
  });
}

function newDot(layer) {
  const mark = shape("circle", { r: 6 });
  const label = shape("text", { "text-anchor": "middle" });
  const group = shape("g", {}, mark, label);
  layer.append(group);
  return { group, mark, label };
}

/* Two messages that cross on a link keep to their right. What a node says to several others is
   written once: `said` has the texts that are there already. */
function drawDot(dot, message, places, said) {
  const from = places.at(message.from);
  const to = places.at(message.to);
  const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
  const [dx, dy] = [(to.x - from.x) / length, (to.y - from.y) / length];
  const gap = places.radius + 6;
  const way = gap + message.progress * Math.max(0, length - 2 * gap);
  const x = from.x + dx * way - dy * 7;
  const y = from.y + dy * way + dx * 7;
  const kind = KINDS[message.type] ?? (message.isHeartbeat ? "heartbeat" : "entries");
  set(dot.group, { class: `message ${kind}${message.isLost ? " lost" : ""}`, transform: `translate(${x.toFixed(1)} ${y.toFixed(1)})` });
  set(dot.label, { y: -10 });
  const text = message.isLost && message.progress > 0.4 ? "lost" : kind === "heartbeat" || kind === "stored" ? "" : describeMessage(message);
  const key = `${message.from} ${text}`;
  write(dot.label, said.has(key) ? "" : text);
  said.add(key);
}

/* Places the nodes on an ellipse, the first one on top. */
function placesOf(nodes, width) {
  const count = nodes.length;
  const radius = Math.max(17, Math.min(44, width / 11, 300 / Math.max(count, 1) + 8));
  const height = Math.round(Math.min(Math.max(width * 0.62, 300), 430) + (count > 9 ? 90 : 0));
  const rx = Math.min(width / 2 - radius - 34, height * 0.72);
  const ry = height / 2 - radius - 32;
  const angles = nodes.map((_, index) => (2 * Math.PI * index) / count - Math.PI / 2);
  const lowest = count === 1 ? -1 : Math.max(...angles.map(Math.sin)); // 3 nodes leave the bottom free
  const scale = (2 * ry) / (1 + lowest || 1);
  const top = count === 1 ? height / 2 : radius + 20;
  const places = new Map(nodes.map((node, index) => [node.id, {
    x: width / 2 + (count === 1 ? 0 : rx * Math.cos(angles[index])),
    y: top + (count === 1 ? 0 : scale * (1 + Math.sin(angles[index]))),
  }]));
  return { radius, height, at: (id) => places.get(id), has: (id) => places.has(id) };
}

/* Removes what is not wanted any more. */
function keep(shown, wanted, remove) {
  for (const [key, parts] of shown) {
    if (wanted.has(key)) continue;
    remove(parts);
    shown.delete(key);
  }
}

/* Returns a list that explains the signs of the picture. */
export function pictureLegend() {
  const entry = (kind, text) => element("li", {}, shape("svg", { width: 16, height: 16, viewBox: "-8 -8 16 16", "aria-hidden": "true" },
    shape("g", { class: `message ${kind}` }, shape("circle", { r: 6 }))), ` ${text}`);
  return element("ul", { class: "legend" },
    entry("heartbeat", "heartbeat of the leader"), entry("entries", "log entries"), entry("stored", "answer of a follower"),
    entry("vote", "request for a vote"), entry("answer", "vote"));
}
