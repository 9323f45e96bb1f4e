/* Draws the nodes' logs, one row for each node, aligned by index: their ends, and where they diverge. */

import { fit, widthOf } from "./canvas.js";
import { byId, set, shape, write } from "./dom.js";
import { chooseColumns, divergenceOf, newestOf, termAt } from "./log_divergence.js";

const CELL = 23;
const [ROW_MIN, ROW_MAX] = [15, 56];
const CELL_HEIGHT_MAX = 36;
const LABEL = 46;
const TOP = 16;
const TERM_COLOURS = 6;
const INDEX_DISTANCE = 3 * CELL;

const leftOf = (column) => LABEL + column * CELL;

export class LogPicture {
  constructor(svg) {
    this.svg = svg;
    this.content = shape("g");
    this.drawn = "";
    this.diverged = -1;
    svg.append(this.content);
  }

  /* Draws the logs of a view, which `Recording.at` returns. */
  draw(view) {
    const width = this.svg.clientWidth;
    if (!width) return;
    const newest = newestOf(view.nodes);
    const divergences = view.nodes.map((node) => divergenceOf(node, newest));
    const marked = divergences.filter(Boolean).map(({ index }) => index);
    const last = Math.max(0, ...view.nodes.map((node) => node.last_index ?? 0));
    const columns = chooseColumns(Math.max(4, Math.min(12, Math.floor((width - LABEL - 4) / CELL))), last, marked);
    const rows = view.nodes.map((node, n) => rowOf(node, view.leader, columns, divergences[n]));
    const room = this.svg.parentNode.clientHeight - TOP;
    const step = Math.max(ROW_MIN, Math.min(ROW_MAX, Math.floor(room / rows.length)));
    const key = JSON.stringify([width, room, columns, rows]);
    if (key === this.drawn) return;
    this.drawn = key;
    write(byId("more-logs"), step * rows.length > room ? `scroll for all ${rows.length} nodes` : "");
    const cell = Math.min(step, CELL_HEIGHT_MAX);
    const height = TOP + step * rows.length;
    set(this.svg, { viewBox: `0 0 ${width} ${height}`, height });
    this.content.replaceChildren(...drawIndexes(columns, marked, width), ...rows.flatMap((row, n) => drawRow(row, TOP + n * step + (step - cell) / 2, cell, columns, width)));
    this.scrollTo(divergences.findIndex(Boolean), step, room);
  }

  /* Brings a row into view when its log begins to diverge. After that, the user may scroll. */
  scrollTo(diverged, step, room) {
    if (diverged >= 0 && diverged !== this.diverged) this.svg.parentNode.scrollTop = (diverged + 1) * step - room;
    this.diverged = diverged;
  }
}

function rowOf(node, leader, columns, divergence) {
  const match = leader && leader.id !== node.id ? leader.match[node.id] ?? null : null;
  const entries = columns.filter((index) => index !== null && index <= node.last_index).map((index) => ({
    index,
    term: termAt(node, index),
    kind: node.log.find(([own]) => own === index)?.[2],
    isCommitted: index <= node.commit,
    isConflict: Boolean(divergence?.isCertain) && index >= divergence.index,
  }));
  return { id: node.id, isLeader: leader?.id === node.id, isUp: node.isUp, match, entries, last: node.last_index };
}

/* Where logs diverge is numbered first, and then every column that has the room. */
function drawIndexes(columns, marked, width) {
  const size = widthOf(String(columns.at(-1)), 11);
  const placed = new Map();
  for (const index of [...marked, ...columns.toReversed()]) {
    if (index === null || !columns.includes(index)) continue;
    const x = Math.min(leftOf(columns.indexOf(index) + 0.5), width - size / 2);
    if ([...placed.values()].every((other) => Math.abs(other - x) > Math.max(INDEX_DISTANCE, size + 8))) placed.set(index, x);
  }
  return [...placed].map(([index, x]) => shape("text", { class: "index", x, y: 8 }, String(index)));
}

function drawRow(row, y, height, columns, width) {
  const middle = y + height / 2;
  const name = row.isLeader ? `${fit(row.id, LABEL - 16)} ★` : fit(row.id, LABEL - 2);
  const parts = [shape("text", { class: `name${row.isLeader ? " leads" : ""}${row.isUp ? "" : " off"}`, x: 0, y: middle }, name)];
  parts.push(...row.entries.map((entry) => drawEntry(row, entry, leftOf(columns.indexOf(entry.index)) + 1, y, height)));
  const gaps = [...columns.keys()].filter((column) => columns[column] === null && columns[column - 1] < row.last);
  parts.push(...gaps.map((column) => shape("text", { class: "gap", x: leftOf(column + 0.5), y: middle }, "…")));
  const x = leftOf(row.entries.length + gaps.length);
  const note = notesOf(row, columns).find((text) => x + widthOf(text) <= width);
  if (note) parts.push(shape("text", { class: "name off", x, y: middle }, note));
  if (row.match !== null && columns.includes(row.match)) {
    const title = shape("title", {}, `the leader knows that ${row.id} has stored the log up to entry ${row.match}`);
    parts.push(shape("path", { class: "match", d: `M${leftOf(columns.indexOf(row.match) + 1)} ${y + 1} v${height - 2}` }, title));
  }
  return parts;
}

/* Returns what to say about the end of a log that no column shows, the longest wording first. */
function notesOf({ last, isUp }, columns) {
  if (last === undefined) return isUp ? ["not recorded"] : [];
  if (columns.includes(last) || !columns.length) return [];
  return [`${isUp ? "ends" : "last seen"} at entry ${last}`, `to ${last}`];
}

function drawEntry(row, { index, term, kind, isCommitted, isConflict }, x, y, height) {
  const state = isConflict ? "conflicts with the newest log" : isCommitted ? "committed" : "not yet committed";
  const title = `${row.id}, entry ${index}: ${[`term ${term ?? "unknown"}`, kind, state].filter(Boolean).join(", ")}`;
  const classes = ["entry", `term-${term ? term % TERM_COLOURS : "unknown"}`, isCommitted ? "committed" : "open", isConflict && "conflict", !row.isUp && "off"];
  const inset = height < 20 ? 1 : 2;
  return shape("g", { class: classes.filter(Boolean).join(" ") },
    shape("title", {}, title),
    shape("rect", { x, y: y + inset, width: CELL - 2, height: height - 2 * inset, rx: 4 }),
    shape("text", { x: x + (CELL - 2) / 2, y: y + height / 2 }, term >= 100 ? `'${String(term).slice(-2)}` : String(term ?? "?")));
}
