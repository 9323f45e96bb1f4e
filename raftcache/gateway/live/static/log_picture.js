/* Draws the ends of the nodes' logs, one row for each node, aligned by index. */

import { set, shape, write } from "./dom.js";

const CELL = 30;
const ROW = 32;
const LABEL = 58;
const TOP = 22;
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
    const width = this.svg.clientWidth || 600;
    const columns = Math.max(4, Math.min(12, Math.floor((width - LABEL - 8) / CELL)));
    const last = Math.max(0, ...view.nodes.map((node) => node.last_index ?? 0));
    const first = Math.max(1, last - columns + 1);
    const rows = view.nodes.map((node) => rowOf(node, view.leader, first));
    const key = JSON.stringify([width, first, rows]);
    if (key === this.drawn) return;
    this.drawn = key;
    const height = TOP + ROW * rows.length + 4;
    set(this.svg, { viewBox: `0 0 ${width} ${height}`, height });
    this.content.replaceChildren(...indexes(first, columns, last), ...rows.flatMap((row, n) => drawRow(row, TOP + n * ROW, first)));
  }
}

function rowOf(node, leader, first) {
  const match = leader && leader.id !== node.id ? leader.match[node.id] ?? null : null;
  const entries = node.log.filter(([index]) => index >= first);
  return { id: node.id, isLeader: leader?.id === node.id, isUp: node.isUp, commit: node.commit ?? 0, match, entries };
}

function indexes(first, columns, last) {
  const found = [];
  for (let index = first; index < first + columns && index <= last; index += 1) {
    if ((last - index) % 3) continue;
    found.push(shape("text", { class: "index", x: LABEL + (index - first + 0.5) * CELL, y: 14, "text-anchor": "middle" }, String(index)));
  }
  return found;
}

function drawRow(row, y, first) {
  const label = shape("text", { class: `name${row.isUp ? "" : " off"}`, x: 4, y: y + 19 });
  write(label, row.isLeader ? `★ ${row.id}` : row.id);
  const cells = row.entries.map(([index, term, kind]) => {
    const isCommitted = index <= row.commit;
    const x = LABEL + (index - first) * CELL + 2;
    const title = `${row.id}, entry ${index}: term ${term}, ${kind}, ${isCommitted ? "committed" : "not yet committed"}`;
    return shape("g", { class: `entry term-${term % TERM_COLOURS} ${isCommitted ? "committed" : "open"}${row.isUp ? "" : " off"}` },
      shape("title", {}, title),
      shape("rect", { x, y: y + 3, width: CELL - 4, height: 22, rx: 4 }),
      shape("text", { x: x + (CELL - 4) / 2, y: y + 18, "text-anchor": "middle" }, String(term)));
  });
  if (row.match !== null && row.match >= first) {
    const x = LABEL + (row.match - first + 1) * CELL;
    cells.push(shape("path", { class: "match", d: `M${x} ${y} v28` }, shape("title", {}, `the leader knows that ${row.id} has stored the log up to entry ${row.match}`)));
  }
  return [label, ...cells];
}
