/* The time axis with faults, nodes and operations, on a canvas. */

const operations = unpack(run.operations);
const OUTCOMES = ["acknowledged", "without effect", "unknown outcome"];
const GUTTER = 96;
const FONT = "12px system-ui, sans-serif";
const MIN_SPAN = 0.01;
const ROW = { mark: 22, node: 22, client: 16, chart: 72, latency: 104 };
const MARK_ROWS_MAX = 7;

/* The operations of each client, in the order of their calls. Times become milliseconds. */
function unpack(columns) {
  const clients = run.clients.map(() => []);
  let start = 0;
  columns.start.forEach((delta, index) => {
    start += delta;
    const took = columns.took[index];
    const point = columns.point[index];
    clients[columns.client[index]].push({
      index,
      start: start / 1000,
      end: (start + took) / 1000,
      point: point < 0 ? null : (start + point) / 1000,
      kind: columns.kind[index],
      outcome: columns.outcome[index],
      key: run.keys[columns.key[index]],
      text: columns.text[index],
    });
  });
  return clients;
}

/* ---- the part of the run that is shown ---- */

const view = { from: 0, to: run.end_ms };

function show(from, to) {
  const span = Math.min(Math.max(to - from, MIN_SPAN), run.end_ms);
  view.from = Math.min(Math.max(0, from), run.end_ms - span);
  view.to = view.from + span;
  request();
}

function zoom(factor, at = (view.from + view.to) / 2) {
  show(at - (at - view.from) * factor, at + (view.to - at) * factor);
}

function move(share) {
  const by = (view.to - view.from) * share;
  show(view.from + by, view.to + by);
}

/* ---- the canvas ---- */

const canvas = byId("chart");
const pen = canvas.getContext("2d");
let drawing = false;
let rows = [];

function request() {
  if (drawing) return;
  drawing = true;
  requestAnimationFrame(() => {
    drawing = false;
    draw();
  });
}

const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);
const width = () => canvas.clientWidth - GUTTER;
const x = (ms) => GUTTER + ((ms - view.from) / (view.to - view.from)) * width();
const timeAt = (px) => view.from + ((px - GUTTER) / width()) * (view.to - view.from);

/* Each row: its label, height, and functions that draw it and say what is at a time and height. */
function layOut() {
  pen.font = FONT;
  const steps = run.steps.flatMap(({ at_ms: at, title }, index) => (
    at === null ? [] : [{ from: at, to: at, number: index + 1, text: title, is_harmless: true }]));
  const faults = run.faults.map((fault, index) => ({ ...fault, number: index + 1 }));
  const list = [];
  if (steps.length) list.push(rowOfMarks("steps", steps, [byNumber]));
  if (faults.length) list.push(rowOfMarks(faults.every((fault) => fault.is_harmless) ? "steps" : "faults", faults, [byText, byFirstWords, byNumber]));
  for (const node of run.nodes) {
    const spans = run.roles.filter((role) => role.node === node);
    list.push({
      label: node, height: ROW.node, paint: (y, h) => paintRoles(spans, y, h),
      at: (ms) => describeRole(node, spans.find((span) => span.from <= ms && ms < span.to)),
    });
  }
  if (run.gaps.length) list.push({ label: "no writes", height: ROW.node, paint: paintGapLabels, at: gapAt });
  if (run.clients.length && !steps.length) {
    list.push({ label: "operations/s", height: ROW.chart, paint: paintRate, at: () => "" });
    list.push({ label: "latency", height: ROW.latency, paint: paintLatency, paintScale: paintLatencyScale, at: latencyAt });
  }
  const labels = run.clients.map(rowOfClient);
  for (const label of new Set(labels)) {
    const numbers = [...labels.keys()].filter((number) => labels[number] === label);
    list.push({
      label, height: ROW.client, paint: (y, h) => numbers.forEach((number) => paintClient(operations[number], y, h)),
      at: (ms) => numbers.map((number) => describeOperation(run.clients[number], nearest(operations[number], ms))).find(Boolean),
    });
  }
  return list;
}

/* The many clients that read every key after the load share a row, unless their answers are blamed. */
function rowOfClient(client, number) {
  const isFinal = /^final\d+$/.test(client);
  return isFinal && !operations[number].some(({ index }) => run.blamed.includes(index)) ? "final reads" : client;
}

/* ---- marks: faults and steps, each a bar with a label above it ---- */

const byText = (mark) => `${mark.number}. ${mark.text}`;
const byFirstWords = (mark) => byText(mark).replace(/^((?:\S+ ){2}\S+) .*/, "$1 …");
const byNumber = (mark) => String(mark.number);

/* A mark includes the wait of its step, and the time in which its nodes were still starting or repaired. */
const firstOf = (mark) => mark.from - (mark.waited ?? 0);
const lastOf = (mark) => Math.max(mark.to + (mark.starting ?? 0), mark.course?.at(-1)?.at ?? 0);

/* Puts each visible mark on the first line on which neither its bar nor its label meets another. */
function place(marks, labelOf, toX = x) {
  const ends = [];
  const right = canvas.clientWidth - 4;
  return marks.filter((mark) => toX(lastOf(mark)) >= GUTTER && toX(firstOf(mark)) <= canvas.clientWidth).map((mark) => {
    const label = labelOf(mark);
    const needed = Math.min(pen.measureText(label).width, width() - 8);
    const left = Math.max(GUTTER, Math.min(toX(mark.from), right - needed));
    let line = ends.findIndex((end) => end <= Math.min(left, toX(firstOf(mark))));
    if (line < 0) line = ends.length;
    ends[line] = Math.max(left + needed + 12, toX(lastOf(mark)) + 4);
    return { mark, label, left, needed, line };
  });
}

const linesOf = (placed) => placed.reduce((most, placement) => Math.max(most, placement.line + 1), 1);

function paintMark(mark, y) {
  const [from, to] = [x(mark.from), x(mark.to)];
  pen.fillStyle = colour("soft");
  pen.fillRect(x(firstOf(mark)), y + 2, from - x(firstOf(mark)), 2);
  pen.fillStyle = colour("starting");
  pen.fillRect(to, y, x(lastOf(mark)) - to, 6);
  pen.fillStyle = colour(mark.is_harmless ? "step" : "fault");
  pen.fillRect(from, y, Math.max(4, to - from), 6);
  pen.fillStyle = colour("text");
  for (const { at } of mark.course ?? []) pen.fillRect(x(at), y, 2, 6);
}

/* The row keeps its height while zooming. It shows the longest labels for which there is room. */
function rowOfMarks(label, marks, labels) {
  const whole = (ms) => GUTTER + (ms / run.end_ms) * width();
  const needs = labels.map((labelOf) => linesOf(place(marks, labelOf, whole)));
  const lines = needs.find((count) => count <= MARK_ROWS_MAX) ?? MARK_ROWS_MAX;
  let placed = [];
  const paint = (y) => {
    for (const labelOf of [...labels, () => ""]) {
      placed = place(marks, labelOf);
      if (linesOf(placed) <= lines) break;
    }
    pen.textBaseline = "top";
    for (const placement of placed) {
      const top = y + (placement.line % lines) * ROW.mark;
      paintMark(placement.mark, top + 14);
      pen.fillStyle = colour("text");
      if (placement.label) pen.fillText(placement.label, placement.left + 1, top + 1, placement.needed);
    }
  };
  const at = (ms, below) => {
    const meets = (placement) => placement.left - 4 <= x(ms) && x(ms) <= Math.max(placement.left + placement.needed, x(placement.mark.to)) + 4;
    const found = placed.find((placement) => placement.line % lines === Math.floor(below / ROW.mark) && meets(placement));
    return found ? `${byText(found.mark)}, ${during(found.mark)}${aroundMark(found.mark)}` : "";
  };
  return { label, height: lines * ROW.mark, paint, at };
}

function draw() {
  const ratio = devicePixelRatio || 1;
  const height = rows.reduce((sum, row) => sum + row.height + 4, 28);
  canvas.style.height = `${height}px`;
  canvas.width = canvas.clientWidth * ratio;
  canvas.height = height * ratio;
  pen.setTransform(ratio, 0, 0, ratio, 0, 0);
  pen.fillStyle = colour("back");
  pen.fillRect(0, 0, canvas.clientWidth, height);
  pen.font = FONT;
  paintGaps(height);
  paintAxis(height);
  let y = 24;
  for (const row of rows) {
    row.y = y;
    row.paintScale?.(y, row.height);
    pen.save();
    pen.beginPath();
    pen.rect(GUTTER, y, width(), row.height);
    pen.clip();
    row.paint(y, row.height);
    pen.restore();
    pen.fillStyle = colour("soft");
    pen.textBaseline = "middle";
    pen.fillText(row.label, 6, y + (row.paintScale ? 6 : row.height / 2), GUTTER - 12);
    y += row.height + 4;
  }
  if (run.unrecorded.length) paintUnrecorded(rows.find((row) => row.paint === paintRate)?.y ?? height, height);
}

/* Without operations, the charts would look as they do in an outage. */
function paintUnrecorded(top, bottom) {
  const label = "not recorded";
  const room = pen.measureText(label).width;
  for (const { from, to } of run.unrecorded) {
    const [left, right] = [Math.max(GUTTER, x(from)), Math.min(canvas.clientWidth, x(to))];
    if (right <= left) continue;
    pen.fillStyle = striped("follower");
    pen.fillRect(left, top + 14, right - left, bottom - top - 14);
    pen.fillStyle = colour("text");
    if (room < right - left) pen.fillText(label, (left + right - room) / 2, top + ROW.chart / 2);
  }
}

function paintAxis(height) {
  const steps = [1, 2, 5];
  const wanted = (view.to - view.from) / (width() / 110);
  let step = 10 ** Math.floor(Math.log10(wanted));
  step *= steps.find((factor) => factor * step >= wanted) || 10;
  const digits = Math.max(0, -Math.floor(Math.log10(step / 1000)));
  pen.textBaseline = "top";
  for (let at = Math.ceil(view.from / step) * step; at <= view.to; at += step) {
    pen.fillStyle = colour("line");
    pen.fillRect(x(at), 18, 1, height - 18);
    pen.fillStyle = colour("soft");
    const label = `${(at / 1000).toFixed(digits)} s`;
    if (x(at) + 3 + pen.measureText(label).width < canvas.clientWidth) pen.fillText(label, x(at) + 3, 4);
  }
}

function paintGaps(height) {
  pen.fillStyle = colour("gap");
  for (const gap of run.gaps) {
    const left = Math.max(GUTTER, x(gap.from));
    pen.fillRect(left, 20, Math.max(0, x(gap.to) - left), height);
  }
}

/* Where labels would meet, the longer gap gets its own. */
function paintGapLabels(y, height) {
  pen.textBaseline = "middle";
  const taken = [];
  const length = (gap) => gap.to - gap.from;
  for (const gap of [...run.gaps].sort((first, second) => length(second) - length(first))) {
    const [left, right] = [Math.max(GUTTER, x(gap.from)), x(gap.to)];
    if (right < GUTTER || left > GUTTER + width()) continue;
    const label = milliseconds(length(gap));
    pen.fillStyle = colour("text");
    pen.fillRect(left, y + height - 3, right - left, 2);
    const room = pen.measureText(label).width + 10;
    const from = Math.min(left, GUTTER + width() - room);
    if (taken.some((other) => from < other.to && other.from < from + room)) continue;
    pen.fillText(label, from + 2, y + height / 2 - 2);
    taken.push({ from, to: from + room });
  }
}

/* Stripes, as the style sheet draws them for the legend. */
function striped(name) {
  const tile = Object.assign(element("canvas", ""), { width: 8, height: 8 }).getContext("2d");
  tile.strokeStyle = colour(name);
  tile.lineWidth = 2;
  tile.stroke(new Path2D("M-2 2 L2 -2 M0 8 L8 0 M6 10 L10 6"));
  return pen.createPattern(tile.canvas, "repeat");
}

/* Periods that look the same are one bar: a node that is cut off stands for election again and again. */
function barsOf(spans) {
  const bars = [];
  for (const span of spans) {
    const [look, last] = [lookOf(span), bars.at(-1)];
    if (last && last.label === look.label) last.to = span.to;
    else bars.push({ ...look, from: span.from, to: span.to });
  }
  return bars;
}

function paintRoles(spans, y, height) {
  pen.textBaseline = "middle";
  const stripes = striped("cut-off");
  for (const bar of barsOf(spans)) {
    const [left, right] = [Math.max(GUTTER, x(bar.from)), Math.min(canvas.clientWidth, x(bar.to))];
    if (right < left || bar.name === "removed") continue;
    pen.fillStyle = bar.name === "cut-off" ? stripes : colour(bar.name);
    pen.fillRect(left, y + 1, Math.max(1, right - left), height - 2);
    const label = [bar.label, bar.short].find((text) => pen.measureText(text).width + 12 < right - left);
    if (!label) continue;
    if (bar.name === "cut-off") {
      pen.fillStyle = colour("back");
      pen.fillRect(left + 3, y + 4, pen.measureText(label).width + 6, height - 8);
    }
    pen.fillStyle = colour({ leader: "back", down: "on-down", candidate: "back" }[bar.name] || "text");
    pen.fillText(label, left + 6, y + height / 2);
  }
}

/* Operations closer together than a pixel are drawn as one. */
function paintClient(list, y, height) {
  const names = ["write", "failed", "unanswered"];
  const colours = Object.fromEntries([...names, "read", "text", "bad"].map((name) => [name, colour(name)]));
  let drawn = -1;
  for (let index = first(list, view.from); index < list.length; index += 1) {
    const operation = list[index];
    if (operation.start > view.to) break;
    const left = x(operation.start);
    const right = Math.max(left + 1, x(operation.end) - 0.5);
    if (right <= drawn && operation.outcome === 0 && !run.blamed.includes(operation.index)) continue;
    drawn = Math.max(drawn, Math.floor(right));
    const name = operation.outcome ? names[operation.outcome] : run.reads.includes(operation.kind) ? "read" : "write";
    pen.fillStyle = colours[name];
    pen.fillRect(left, y + 2, right - left, height - 4);
    if (operation.point !== null && right - left > 6) {
      pen.fillStyle = colours.text;
      pen.fillRect(x(operation.point) - 1, y, 2, height);
    }
    if (run.blamed.includes(operation.index)) {
      pen.strokeStyle = colours.bad;
      pen.lineWidth = 3;
      pen.strokeRect(left - 3, y + 1, right - left + 6, height - 2);
    }
  }
}

/* The first operation that has not ended at a time. A client has one at a time. */
function first(list, ms) {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (list[middle].end < ms) low = middle + 1;
    else high = middle;
  }
  return low;
}

function nearest(list, ms) {
  const index = first(list, ms);
  const found = [list[index - 1], list[index]].filter(Boolean);
  const distance = (operation) => Math.max(0, operation.start - ms, ms - operation.end);
  found.sort((operation, other) => distance(operation) - distance(other));
  return found.length && distance(found[0]) * (width() / (view.to - view.from)) < 6 ? found[0] : null;
}

/* ---- charts: what was acknowledged, by pixel columns ---- */

const BIN = 4;

function bins() {
  const count = Math.max(1, Math.ceil(width() / BIN));
  const span = (view.to - view.from) / count;
  const found = Array.from({ length: count }, () => ({ count: 0, longest: 0 }));
  for (const list of operations) {
    for (let index = first(list, view.from); index < list.length; index += 1) {
      const operation = list[index];
      if (operation.end > view.to) break;
      if (operation.outcome) continue;
      const bin = found[Math.min(count - 1, Math.floor((operation.end - view.from) / span))];
      bin.count += 1;
      bin.longest = Math.max(bin.longest, operation.end - operation.start);
    }
  }
  return { found, span };
}

function paintRate(y, height) {
  const { found, span } = bins();
  const highest = Math.max(1, ...found.map((bin) => bin.count));
  pen.fillStyle = colour("soft");
  found.forEach((bin, index) => {
    const bar = (bin.count / highest) * (height - 14);
    pen.fillRect(GUTTER + index * BIN, y + height - bar, BIN - 1, bar);
  });
  scale(`at most ${Math.round((highest / span) * 1000).toLocaleString("en")}/s`, y);
}

/* Returns the bins, and their logarithmic axis: its powers of ten from 0.1 ms, and the place of a latency. */
function latencies(y, height) {
  const { found } = bins();
  const highest = Math.max(0, ...found.map((bin) => bin.longest));
  const decadesOf = (ms) => Math.log10(Math.max(1, 10 * ms));
  const decades = Math.max(1, Math.ceil(decadesOf(highest)));
  const ticks = Array.from({ length: decades + 1 }, (_, power) => 10 ** power / 10);
  return { found, highest, ticks, level: (ms) => y + height - 6 - (decadesOf(ms) / decades) * (height - 26) };
}

function paintLatencyScale(y, height) {
  const { ticks, level } = latencies(y, height);
  pen.textBaseline = "middle";
  for (const ms of ticks) {
    const label = ms < 1000 ? `${ms} ms` : `${ms / 1000} s`;
    pen.fillStyle = colour("line");
    pen.fillRect(GUTTER, Math.round(level(ms)), width(), 1);
    pen.fillStyle = colour("soft");
    pen.fillText(label, GUTTER - 6 - pen.measureText(label).width, level(ms));
  }
}

function paintLatency(y, height) {
  const { found, highest, level } = latencies(y, height);
  pen.fillStyle = colour("soft");
  found.forEach((bin, index) => {
    if (bin.count) pen.fillRect(GUTTER + index * BIN, level(bin.longest) - 1, BIN - 1, 3);
  });
  if (highest) scale(`slowest: ${highest.toFixed(1)} ms (logarithmic)`, y);
}

function scale(text, y) {
  pen.fillStyle = colour("soft");
  pen.textBaseline = "top";
  pen.fillText(text, GUTTER + 6, y);
}

function latencyAt(ms) {
  const near = operations.map((list) => nearest(list, ms)).filter((operation) => operation && !operation.outcome);
  if (!near.length) return "";
  const slowest = near.reduce((operation, other) => (operation.end - operation.start > other.end - other.start ? operation : other));
  return `slowest operation at ${seconds(ms)}: ${(slowest.end - slowest.start).toFixed(2)} ms`;
}

/* ---- words ---- */

function during({ from, to }) {
  return from === to ? `at ${seconds(from)}` : `from ${seconds(from)} to ${seconds(to)}`;
}

function aroundMark({ waited, waited_for: reason, starting }) {
  return (starting ? `, then starting for ${milliseconds(starting)}` : "") + (waited ? `; it had waited ${milliseconds(waited)} for ${reason}` : "");
}

function describeRole(node, span) {
  return span ? `${node}: ${lookOf(span).label}, ${during(span)}` : "";
}

function gapAt(ms) {
  const gap = run.gaps.find((period) => period.from <= ms && ms <= period.to);
  return gap ? `No write was acknowledged ${during(gap)}${gap.cause ? `: ${gap.cause}` : ""}.` : "";
}

function describeOperation(client, operation) {
  if (!operation) return "";
  const took = `${seconds(operation.start)} to ${seconds(operation.end)} (${(operation.end - operation.start).toFixed(2)} ms)`;
  const effect = operation.point === null ? "" : ` It took effect at ${seconds(operation.point)} at the earliest.`;
  return `${client}: ${run.kinds[operation.kind]} ${operation.key} ${operation.text}. ${took}, ${OUTCOMES[operation.outcome]}.${effect}`;
}

/* ---- input ---- */

function rowAt(y) {
  return rows.find((row) => row.y <= y && y < row.y + row.height + 4);
}

function tell(event) {
  const row = rowAt(event.offsetY);
  byId("detail").textContent = (row && event.offsetX > GUTTER && row.at(timeAt(event.offsetX), event.offsetY - row.y)) || "";
}

let grabbed = null;
canvas.addEventListener("pointerdown", (event) => {
  grabbed = event.offsetX;
  canvas.setPointerCapture(event.pointerId);
});
canvas.addEventListener("pointerup", () => { grabbed = null; });
canvas.addEventListener("pointermove", (event) => {
  if (grabbed === null) return tell(event);
  move((grabbed - event.offsetX) / width());
  grabbed = event.offsetX;
});
canvas.addEventListener("wheel", (event) => {
  if (!event.ctrlKey && Math.abs(event.deltaX) > Math.abs(event.deltaY)) return;
  event.preventDefault();
  zoom(Math.exp(event.deltaY / 400), timeAt(event.offsetX));
}, { passive: false });

const KEYS = {
  "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2), 0: () => show(0, run.end_ms),
  ArrowLeft: () => move(-0.25), ArrowRight: () => move(0.25),
};
canvas.addEventListener("keydown", (event) => {
  if (!KEYS[event.key]) return;
  event.preventDefault();
  KEYS[event.key]();
});
byId("in").onclick = () => zoom(0.5);
byId("out").onclick = () => zoom(2);
byId("earlier").onclick = () => move(-0.5);
byId("later").onclick = () => move(0.5);
byId("all").onclick = () => show(0, run.end_ms);

function around(at, before = 200, after = 600) {
  show(at - before, at + after);
  canvas.scrollIntoView({ behavior: "smooth", block: canvas.clientHeight < innerHeight ? "center" : "start" });
}

function goTo(parent, text, at, before, after) {
  element("button", text, parent).onclick = () => around(at, before, after);
}

function startChart() {
  const again = () => {
    rows = layOut();
    draw();
  };
  again();
  const moment = /^#([\d.]+)-([\d.]+)$/.exec(location.hash); // such as #3.5-4 for half a second
  if (moment) show(Number(moment[1]) * 1000, Number(moment[2]) * 1000);
  addEventListener("resize", again);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", again);
}
