/* Draws who led when, and what happened, on one time axis. */

import { colours, prepare } from "./canvas.js";
import { isFault } from "./feed.js";
import { countUntil } from "./search.js";

const ROW = 13;
const MARKS = 16;
const MERGE_MS = 1500;

/* Draws the rows of all nodes from one time to another. */
export function drawTimeAxis(canvas, recording, nodes, from, to) {
  const size = prepare(canvas, MARKS + nodes.length * (ROW + 3) + 2);
  if (!size || to <= from) return;
  const { pen, width } = size;
  const colour = colours();
  const x = (t) => ((t - from) / (to - from)) * width;
  nodes.forEach((node, row) => {
    const y = MARKS + row * (ROW + 3);
    for (const span of roleSpans(recording.node(node.id), from, to)) {
      const isLeader = span.role === "leader";
      pen.fillStyle = colour(isLeader ? "leader" : span.role === "follower" ? "follower" : "candidate");
      pen.fillRect(x(span.from), isLeader ? y : y + 3, Math.max(1, x(span.to) - x(span.from)), isLeader ? ROW : ROW - 6);
    }
  });
  drawNames(pen, nodes, colour);
  pen.textAlign = "center";
  for (const event of recording.feed.slice(countUntil(recording.feed, from))) {
    const isElection = event.kind === "election";
    if (!isElection && !isFault(event)) continue;
    pen.fillStyle = colour(isElection ? "leader" : "fault");
    pen.fillText(isElection ? "★" : "▼", Math.min(width - 5, Math.max(5, x(event.t_ms))), 11);
  }
}

function drawNames(pen, nodes, colour) {
  pen.textAlign = "left";
  nodes.forEach((node, row) => {
    const y = MARKS + row * (ROW + 3);
    pen.fillStyle = colour("panel");
    pen.fillRect(0, y, pen.measureText(node.id).width + 6, ROW);
    pen.fillStyle = colour("text");
    pen.fillText(node.id, 0, y + 10);
  });
}

/* Returns the times in which a node had one role. A gap is a time without events of the node. */
function roleSpans(node, from, to) {
  const spans = [];
  const states = node.states.length ? node.states : node.roles;
  const merge = node.states.length ? MERGE_MS : Infinity;
  for (const state of states.slice(Math.max(0, countUntil(states, from) - 1))) {
    if (state.t_ms > to) break;
    const last = spans[spans.length - 1];
    const follows = last && state.t_ms - last.to < merge;
    if (follows) last.to = state.t_ms;
    if (!follows || last.role !== state.role) {
      spans.push({ role: state.role, from: Math.max(from, state.t_ms), to: state.t_ms });
    }
  }
  if (merge === Infinity && spans.length) spans[spans.length - 1].to = to;
  return spans;
}
