/* Draws a cluster: the groups of a partition, nodes, their links, and messages on the way.

   `draw` takes what `Recording.at` returns, and the messages of `Messages.at`. */

import { onPress, reconcile, set, shape, write } from "./dom.js";
import { count, elapsed } from "./format.js";
import { Labels, HEIGHT as LINE_HEIGHT } from "./labels.js";
import { layOut } from "./layout.js";
import { describeMessage } from "./messages.js";
import { drawNode, newNode, RADIUS_WITH_ROLE, reachOf } from "./node_shape.js";
import { dotOf, signOfNode } from "./signs.js";

const MOVE_MS = 600;
const DOT_RADIUS_MAX = 6;
const FEW_NODES = 7; // with more, only the links of the leader and faulty ones are drawn
const FEW_LINKS = 48;
const SAME_NOTES = 4; // a note that more nodes have is left to their colours and signs
const [RIGHT, DOWN, LEFT, UP] = [0, Math.PI / 2, Math.PI, -Math.PI / 2];
const KINDS = {
  PreVote: "pre-vote", RequestVote: "vote", TimeoutNow: "vote",
  PreVoteResponse: "pre-answer", RequestVoteResponse: "answer", AppendEntriesResponse: "stored",
};
const stillness = matchMedia("(prefers-reduced-motion: reduce)");

export class ClusterPicture {
  constructor(svg, selection) {
    this.svg = svg;
    this.selection = selection;
    this.layers = Object.fromEntries(["groups", "links", "messages", "nodes", "labels"].map((name) => [name, shape("g")]));
    this.places = new Map();
    this.isMoving = false;
    svg.append(...Object.values(this.layers));
    svg.addEventListener("click", (event) => event.target === svg && !selection.message && selection.select([]));
  }

  /* `isSlow`: there is time to read what each message says. `isStill`: the time stands. */
  draw(view, flights, { isSlow, isStill }) {
    const { clientWidth: width, clientHeight: height } = this.svg;
    const groups = view.groups.length ? view.groups.map((group) => group.nodes) : [view.nodes.map((node) => node.id)];
    this.move(groups, width || 600, height || 400); // it has no size while another tab is shown
    const labels = new Labels(width, height, [...this.places.values()], reachOf(this.radius));
    this.drawGroups(view, labels);
    this.drawNodes(view, labels);
    this.drawLinks(view, labels);
    // The frames of a partition leave no free corner. Once writes wait, the last figures are outdated.
    if (groups.length === 1 && view.writes !== "wait") labelWrites(view, labels);
    this.drawMessages(view, flights, labels, { isSlow, isStill });
    reconcile(this.layers.labels, this.isMoving ? new Map() : labels.placed, () => shape("text"), (text, { x, y, style, text: words }) => {
      write(set(text, { class: `label ${style}`, x: x.toFixed(1), y: y.toFixed(1) }), words);
    });
    set(this.svg, { class: view.links.length > FEW_LINKS || view.nodes.length > 12 ? "crowded" : null, "aria-busy": String(this.isMoving) });
  }

  /* Moves the nodes towards their places. */
  move(groups, width, height) {
    const [size, shown] = [`${width} ${height}`, JSON.stringify(groups)];
    if (size !== this.size || shown !== this.shown) {
      const isGradual = size === this.size && this.places.size > 0 && !stillness.matches;
      this.start = { places: this.places, radius: this.radius, at: isGradual ? performance.now() : -Infinity };
      this.layout = layOut(groups, width, height);
      this.groupOf = new Map(groups.flatMap((names, index) => names.map((name) => [name, index])));
      Object.assign(this, { size, shown });
    }
    const share = Math.min(1, (performance.now() - this.start.at) / MOVE_MS);
    const between = (from, to) => to + ((from ?? to) - to) * (1 - share) ** 3;
    this.isMoving = share < 1;
    this.radius = between(this.start.radius, this.layout.radius);
    this.places = new Map([...this.layout.places].map(([id, to]) => {
      const from = this.start.places.get(id);
      return [id, { x: between(from?.x, to.x), y: between(from?.y, to.y) }];
    }));
  }

  drawGroups(view, labels) {
    const groups = view.groups.length > 1 ? view.groups : [];
    reconcile(this.layers.groups, new Map(groups.map((_, index) => [index, index])), () => shape("rect", { rx: 12 }), (frame, index) => {
      const area = this.layout.areas[index];
      const [tone, text] = groups[index].has_quorum ? ["good", "has a quorum"] : ["bad", "no quorum"];
      set(frame, { class: `group ${tone}`, ...area });
      labels.put(`group ${index}`, text, `strong ${tone}`, area.x + area.width / 2, area.y + 15, area);
    });
  }

  drawNodes(view, labels) {
    const create = ({ id }) => onPress(newNode(), (event) => this.selection.chooseNode(id, event.shiftKey || event.ctrlKey || event.metaKey));
    reconcile(this.layers.nodes, new Map(view.nodes.map((node) => [node.id, node])), create, (group, node) => {
      drawNode(group, node, { place: this.places.get(node.id), radius: this.radius, leads: node === view.leader, isChosen: this.selection.names.has(node.id) });
    });
    const notes = view.nodes.map((node) => ({ id: node.id, ...noteOf(node, view, this.radius >= RADIUS_WITH_ROLE) })).filter((note) => note.text);
    const isCommon = ({ text }) => view.nodes.length > FEW_NODES && notes.filter((note) => note.text === text).length > SAME_NOTES;
    for (const { id, text, style } of notes.filter((note) => !isCommon(note)).sort((a, b) => a.rank - b.rank)) {
      const [place, area] = [this.places.get(id), this.layout.areas[this.groupOf.get(id)]];
      const outward = Math.atan2(place.y - area.y - area.height / 2, place.x - area.x - area.width / 2);
      const vertical = outward < -0.05 && outward > 0.05 - Math.PI ? [UP, DOWN] : [DOWN, UP];
      // Messages travel inside the ring. With more than five nodes, they also pass above and below a node.
      const directions = [...(view.nodes.length > 5 ? [outward, ...vertical] : [vertical[0], outward, vertical[1]]), outward + Math.PI];
      labels.putNear(`node ${id}`, text, `note ${style}`, place, reachOf(this.radius) + 2, directions, area);
    }
  }

  drawLinks(view, labels) {
    const said = new Set();
    reconcile(this.layers.links, this.linksOf(view), () => shape("line"), (line, { a, b, faults }) => {
      const [from, to] = [this.places.get(a.id), this.places.get(b.id)];
      const cuts = faults.filter((fault) => fault.is_cut);
      const state = cuts.length ? "cut" : faults.length ? "disturbed" : a.isUp && b.isUp ? "sound" : "unused";
      set(line, { class: `link ${state}`, x1: from.x, y1: from.y, x2: to.x, y2: to.y });
      const text = cuts.length === 1 ? `cut: ${cuts[0].from} → ${cuts[0].to}` : (cuts[0] ?? faults[0])?.text;
      if (!text || (said.has(text) && view.nodes.length > 3)) return;
      const label = [`link ${a.id} ${b.id}`, text, `strong ${cuts.length ? "bad" : "warn"}`];
      const at = (share) => ({ x: from.x + (to.x - from.x) * share, y: from.y + (to.y - from.y) * share });
      const putOnLink = (share) => labels.put(...label, at(share).x, at(share).y);
      const across = Math.atan2(to.y - from.y, to.x - from.x) - Math.PI / 2;
      const putBeside = (distance) => labels.putNear(...label, at(0.5), distance, [across, across + Math.PI, DOWN, RIGHT, LEFT, UP]);
      if ([0.5, 0.35, 0.65].some(putOnLink) || [10, 20, 30, 40, 60, 80].some(putBeside)) said.add(text);
    });
  }

  /* Returns the links to draw. There are none between the groups of a partition. */
  linksOf(view) {
    const faultOf = new Map(view.links.map((link) => [`${link.from} ${link.to}`, link]));
    const found = new Map();
    for (const [n, a] of view.nodes.entries()) {
      for (const b of view.nodes.slice(n + 1)) {
        const group = this.groupOf.get(a.id);
        if (group !== this.groupOf.get(b.id)) continue;
        const faults = [faultOf.get(`${a.id} ${b.id}`), faultOf.get(`${b.id} ${a.id}`)].filter(Boolean);
        const isSmall = (view.groups[group]?.nodes ?? view.nodes).length <= FEW_NODES;
        if (isSmall || faults.length || [a.role, b.role].includes("leader")) found.set(`${a.id} ${b.id}`, { a, b, faults });
      }
    }
    return found;
  }

  drawMessages(view, flights, labels, { isSlow, isStill }) {
    const places = new Map();
    const known = flights.filter(({ message }) => this.places.has(message.from) && this.places.has(message.to));
    reconcile(this.layers.messages, new Map(known.map((flight) => [flight.message, flight])), ({ message }) => this.newDot(message), (dot, { message, progress }) => {
      const kind = KINDS[message.type] ?? (message.isHeartbeat ? "heartbeat" : "entries");
      const isLost = message.received_ms === null && isObstructed(message, view);
      const place = this.placeOf(message, isLost ? progress / 2 : progress);
      set(dot, {
        class: `message ${kind}${isLost ? " lost" : ""}${message === this.selection.message ? " chosen" : ""}`,
        transform: `translate(${place.x.toFixed(1)} ${place.y.toFixed(1)})`,
        opacity: labels.touchesNote(place, DOT_RADIUS_MAX + 2) ? 0 : null, // it passes behind a note that found no better place
        tabindex: isStill ? 0 : null,
      });
      places.set(message, place);
    });
    if (isSlow) labelMessages(places, view, labels);
  }

  newDot(message) {
    const dot = shape("g", { "aria-label": `${message.from} to ${message.to}: ${describeMessage(message)}` },
      shape("circle", { class: "reach", r: 11 }), dotOf(KINDS[message.type], this.radius > 24 ? DOT_RADIUS_MAX : 4));
    return onPress(dot, () => this.selection.chooseMessage(message), "pointerdown"); // it has moved on before a click ends
  }

  /* Two messages that cross on a link keep to their right. */
  placeOf(message, progress) {
    const [from, to] = [this.places.get(message.from), this.places.get(message.to)];
    const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
    const [dx, dy] = [(to.x - from.x) / length, (to.y - from.y) / length];
    const gap = Math.min(length / 2, reachOf(this.radius) + 4);
    const way = gap + progress * (length - 2 * gap);
    return { x: from.x + dx * way - dy * 6, y: from.y + dy * way + dx * 6 };
  }
}

/* Says in the upper corners what became of the last second's writes, because the charts may be off the screen.
   Each figure takes the first line that is free. */
function labelWrites({ load: { writes, write_ms, refused } }, labels) {
  const put = (key, text, tone, x) => [0.5, 1.5, 2.5, 3.5].some((line) => labels.put(key, text, `strong ${tone}`, x, line * LINE_HEIGHT));
  const rate = (value) => count(value < 1 ? value : Math.round(value));
  if (writes || refused) put("writes", `${rate(writes)} writes/s`, refused ? "" : "good", 0);
  if (write_ms) put("latency", `≈ ${elapsed(Math.max(1, write_ms))} each`, "", 0);
  if (refused) put("refused", `${rate(refused)} refused/s`, "bad", labels.width);
}

/* `places` are those of the messages. What a node says to several others is written once. */
function labelMessages(places, view, labels) {
  for (const place of places.values()) labels.keepFree(place, DOT_RADIUS_MAX);
  for (const [message, place] of places) {
    const key = `${view.nodes.length > 5 ? "" : message.from} ${describeMessage(message)}`;
    if (message.isHeartbeat || labels.placed.has(key)) continue;
    labels.putNear(key, describeMessage(message), "strong", place, 9, [UP, DOWN, RIGHT, LEFT]);
  }
}

/* Under load, nodes record only some arrivals. So a message is drawn as lost only if there is a cause. */
function isObstructed({ from, to }, view) {
  return view.links.some((link) => link.from === from && link.to === to) || !view.nodes.find((node) => node.id === to).isUp;
}

/* Returns the note beside a node. Notes with a low rank get their places first.
   `hasRole`: the node is large enough to show its role itself. */
function noteOf(node, view, hasRole) {
  const votes = `${node.votes.length} of ${view.quorum} ${node.role === "pre_candidate" ? "pre-votes" : "votes"}`;
  if (node.votes.length && node.condition !== "cut off") return { rank: 0, text: votes, style: "strong" };
  const term = node.label === "cut off" && view.nodes.length <= 3 ? `, term ${node.term}` : ""; // larger groups have no room
  const { tone, note = node.label + term } = signOfNode(node);
  if (note) return { rank: node.role === "leader" ? 0 : 1, text: note, style: `strong ${tone}` };
  if (node.client_faults) return { rank: 1, text: `clients: ${node.client_faults}`, style: "strong warn" };
  if (node === view.leader) return { rank: 0, text: hasRole ? `term ${node.term}` : "leader", style: "strong" };
  return { rank: 2, text: node.isUp && view.nodes.length <= FEW_NODES ? `term ${node.term}` : "", style: "" };
}
