/* Draws the ends of the nodes' logs, one row for each node, aligned by index. */

import { fit } from "./canvas.js";
import { byId, set, shape, write } from "./dom.js";

const CELL = 23;
const [ROW_MIN, ROW_MAX] = [17, 56];
const CELL_HEIGHT_MAX = 36;
const LABEL = 46;
const TOP = 16;
const TERM_COLOURS = 6;

export class LogPicture {
  constructor(svg) {
    this.svg = svg;
    this.content = shape("g");
    this.drawn = "";
    svg.append(this.content);
  }

  /* Draws the logs of a view, which `Recording.at` returns. */
  draw(view) {
    const width = this.svg.clientWidth;
    if (!width) return;
    const columns = Math.max(4, Math.min(12, Math.floor((width - LABEL - 4) / CELL)));
    const last = Math.max(0, ...view.nodes.map((node) => node.last_index ?? 0));
    const first = Math.max(1, last - columns + 1);
    const rows = view.nodes.map((node) => rowOf(node, view.leader, first));
    const room = this.svg.parentNode.clientHeight - TOP;
    const step = Math.max(ROW_MIN, Math.min(ROW_MAX, Math.floor(room / rows.length)));
    const key = JSON.stringify([width, room, first, rows]);
    if (key === this.drawn) return;
    this.drawn = key;
    write(byId("more-logs"), step * rows.length > room ? `scroll for all ${rows.length} nodes` : "");
    const cell = Math.min(step, CELL_HEIGHT_MAX);
    const height = TOP + step * rows.length;
    set(this.svg, { viewBox: `0 0 ${width} ${height}`, height });
    this.content.replaceChildren(...indexes(first, columns, last), ...rows.flatMap((row, n) => drawRow(row, TOP + n * step + (step - cell) / 2, cell, first)));
  }
}

function rowOf(node, leader, first) {
  const match = leader && leader.id !== node.id ? leader.match[node.id] ?? null : null;
  const entries = node.log.filter(([index]) => index >= first);
  return { id: node.id, isLeader: leader?.id === node.id, isUp: node.isUp, commit: node.commit ?? 0, match, entries, last: node.last_index };
}

function indexes(first, columns, last) {
  const found = [];
  for (let index = first; index < first + columns && index <= last; index += 1) {
    if ((index - first) % 4 !== (last < 4 ? 0 : 1)) continue;
    found.push(shape("text", { class: "index", x: LABEL + (index - first + 0.5) * CELL, y: 8 }, String(index)));
  }
  return found;
}

function drawRow(row, y, height, first) {
  const name = row.isLeader ? `${fit(row.id, LABEL - 16)} ★` : fit(row.id, LABEL - 2);
  const label = shape("text", { class: `name${row.isLeader ? " leads" : ""}${row.isUp ? "" : " off"}`, x: 0, y: y + height / 2 }, name);
  const cells = row.entries.map(([index, term, kind]) => {
    const isCommitted = index <= row.commit;
    const x = LABEL + (index - first) * CELL + 1;
    const title = `${row.id}, entry ${index}: term ${term}, ${kind}, ${isCommitted ? "committed" : "not yet committed"}`;
    return shape("g", { class: `entry term-${term % TERM_COLOURS} ${isCommitted ? "committed" : "open"}${row.isUp ? "" : " off"}` },
      shape("title", {}, title),
      shape("rect", { x, y: y + 2, width: CELL - 2, height: height - 4, rx: 4 }),
      shape("text", { x: x + (CELL - 2) / 2, y: y + height / 2 }, term < 100 ? String(term) : `'${String(term).slice(-2)}`));
  });
  if (row.last < first) cells.push(shape("text", { class: "name off", x: LABEL, y: y + height / 2 }, `${row.isUp ? "ends" : "last seen"} at entry ${row.last}`));
  if (row.isUp && row.last === undefined) cells.push(shape("text", { class: "name off", x: LABEL, y: y + height / 2 }, "not recorded"));
  if (row.match !== null && row.match >= first) {
    const x = LABEL + (row.match - first + 1) * CELL;
    cells.push(shape("path", { class: "match", d: `M${x} ${y + 1} v${height - 2}` }, shape("title", {}, `the leader knows that ${row.id} has stored the log up to entry ${row.match}`)));
  }
  return [label, ...cells];
}
