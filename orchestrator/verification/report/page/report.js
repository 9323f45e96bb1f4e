"use strict";
/* Draws a recorded run. All texts from the run are set with textContent or drawn on the canvas. */

const run = JSON.parse(document.getElementById("run").textContent);
const operations = unpack(run.operations);
const OUTCOMES = ["acknowledged", "failed, without effect", "unknown outcome"];
const GUTTER = 96;
const MIN_SPAN = 0.01;
const ROW = { fault: 20, node: 20, client: 16, chart: 84 };

const byId = (id) => document.getElementById(id);
const seconds = (ms) => `${(ms / 1000).toFixed(3)} s`;
const element = (name, text, parent) => {
  const made = document.createElement(name);
  made.textContent = text;
  if (parent) parent.append(made);
  return made;
};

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
let marked = null;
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

/* Each row: its label, height, and functions that draw it and say what is at a time. */
function layOut() {
  const list = withoutOverlap(run.faults).map((faults) => ({
    label: "", height: ROW.fault, paint: (y, h) => paintFaults(faults, y, h),
    at: (ms) => {
      const fault = faults.find((one) => one.from <= ms && ms <= one.to);
      return fault ? `${fault.text}, from ${seconds(fault.from)} to ${seconds(fault.to)}` : "";
    },
  }));
  if (list.length) list[0].label = "faults";
  for (const node of run.nodes) {
    const spans = run.roles.filter((role) => role.node === node);
    list.push({
      label: node, height: ROW.node, paint: (y, h) => paintRoles(spans, y, h),
      at: (ms) => describeRole(node, spans.find((span) => span.from <= ms && ms < span.to)),
    });
  }
  if (!run.clients.length) return list;
  list.push({ label: "operations/s", height: ROW.chart, paint: paintRate, at: () => "" });
  list.push({ label: "latency", height: ROW.chart, paint: paintLatency, at: latencyAt });
  run.clients.forEach((client, number) => {
    list.push({
      label: client, height: ROW.client, paint: (y, h) => paintClient(operations[number], y, h),
      at: (ms) => describeOperation(client, nearest(operations[number], ms)),
    });
  });
  return list;
}

/* As few rows of faults as possible, without two at the same time. */
function withoutOverlap(faults) {
  const found = [];
  for (const fault of faults) {
    const free = found.find((row) => row[row.length - 1].to < fault.from);
    if (free) free.push(fault);
    else found.push([fault]);
  }
  return found;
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
  pen.font = "12px system-ui, sans-serif";
  paintGaps(height);
  paintAxis(height);
  let y = 24;
  for (const row of rows) {
    row.y = y;
    pen.save();
    pen.beginPath();
    pen.rect(GUTTER, y, width(), row.height);
    pen.clip();
    row.paint(y, row.height);
    pen.restore();
    pen.fillStyle = colour("soft");
    pen.textBaseline = "middle";
    pen.fillText(row.label, 6, y + row.height / 2, GUTTER - 12);
    y += row.height + 4;
  }
}

function paintAxis(height) {
  const steps = [1, 2, 5];
  const wanted = (view.to - view.from) / (width() / 110);
  let step = 10 ** Math.floor(Math.log10(wanted));
  step *= steps.find((one) => one * step >= wanted) || 10;
  const digits = Math.max(0, -Math.floor(Math.log10(step / 1000)));
  pen.textBaseline = "top";
  for (let at = Math.ceil(view.from / step) * step; at <= view.to; at += step) {
    pen.fillStyle = colour("line");
    pen.fillRect(x(at), 18, 1, height - 18);
    pen.fillStyle = colour("soft");
    pen.fillText(`${(at / 1000).toFixed(digits)} s`, x(at) + 3, 4);
  }
}

function paintGaps(height) {
  pen.fillStyle = colour("gap");
  for (const gap of run.gaps) {
    const left = Math.max(GUTTER, x(gap.from));
    pen.fillRect(left, 20, Math.max(0, x(gap.to) - left), height);
  }
}

function paintFaults(faults, y, height) {
  pen.textBaseline = "middle";
  faults.forEach((fault, index) => {
    const left = x(fault.from);
    const right = Math.max(left + 3, x(fault.to));
    const next = index + 1 < faults.length ? x(faults[index + 1].from) : canvas.clientWidth;
    pen.fillStyle = colour("fault");
    pen.fillRect(left, y + 2, right - left, height - 4);
    const start = Math.max(GUTTER, right) + 6;
    const inside = Math.max(GUTTER, left) + 6;
    const needed = pen.measureText(fault.text).width;
    if (right - inside > needed + 6) {
      pen.fillStyle = colour("back");
      pen.fillText(fault.text, inside, y + height / 2);
    } else if (right > GUTTER && next - start > needed) {
      pen.fillStyle = colour("text");
      pen.fillText(fault.text, start, y + height / 2);
    }
  });
}

function paintRoles(spans, y, height) {
  for (const span of spans) {
    const left = x(span.from);
    const right = x(span.to);
    if (right < GUTTER || left > canvas.clientWidth) continue;
    pen.fillStyle = colour({ leader: "leader", candidate: "candidate", down: "down" }[span.role] || "follower");
    pen.fillRect(left, y + 1, Math.max(1, right - left), height - 2);
    const label = span.role === "leader" ? `leader, term ${span.term}` : span.role === "down" ? "down" : "";
    const room = right - Math.max(left, GUTTER) - 12;
    if (label && room > pen.measureText(label).width) {
      pen.fillStyle = colour(span.role === "leader" ? "back" : "text");
      pen.textBaseline = "middle";
      pen.fillText(label, Math.max(left, GUTTER) + 6, y + height / 2);
    }
  }
}

/* Operations closer together than a pixel are drawn as one. */
function paintClient(list, y, height) {
  const names = ["write", "failed", "unknown"];
  let drawn = -1;
  for (let index = first(list, view.from); index < list.length; index += 1) {
    const one = list[index];
    if (one.start > view.to) break;
    const left = x(one.start);
    const right = Math.max(left + 1, x(one.end) - 0.5);
    if (right <= drawn && one.outcome === 0 && one.index !== marked) continue;
    drawn = Math.max(drawn, Math.floor(right));
    const name = one.outcome ? names[one.outcome] : run.reads.includes(one.kind) ? "read" : "write";
    pen.fillStyle = colours[name];
    pen.fillRect(left, y + 2, right - left, height - 4);
    if (one.point !== null && right - left > 6) {
      pen.fillStyle = colours.point;
      pen.fillRect(x(one.point) - 1, y, 2, height);
    }
    if (run.blamed.includes(one.index)) {
      pen.strokeStyle = colours.unknown;
      pen.lineWidth = 3;
      pen.strokeRect(left - 2, y, right - left + 4, height);
    }
  }
}

let colours = {};
function readColours() {
  for (const name of ["read", "write", "failed", "unknown", "point"]) colours[name] = colour(name);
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
  const distance = (one) => Math.max(0, one.start - ms, ms - one.end);
  found.sort((one, other) => distance(one) - distance(other));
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
      const one = list[index];
      if (one.end > view.to) break;
      if (one.outcome) continue;
      const bin = found[Math.min(count - 1, Math.floor((one.end - view.from) / span))];
      bin.count += 1;
      bin.longest = Math.max(bin.longest, one.end - one.start);
    }
  }
  return { found, span };
}

function paintRate(y, height) {
  const { found, span } = bins();
  const highest = Math.max(1, ...found.map((bin) => bin.count));
  pen.fillStyle = colour("write");
  found.forEach((bin, index) => {
    const bar = (bin.count / highest) * (height - 14);
    pen.fillRect(GUTTER + index * BIN, y + height - bar, BIN - 1, bar);
  });
  scale(`${Math.round((highest / span) * 1000).toLocaleString("en")}/s`, y);
}

function paintLatency(y, height) {
  const { found } = bins();
  const highest = Math.max(1, ...found.map((bin) => bin.longest));
  const level = (ms) => (Math.log10(1 + ms) / Math.log10(1 + highest)) * (height - 14);
  pen.fillStyle = colour("soft");
  found.forEach((bin, index) => {
    if (bin.count) pen.fillRect(GUTTER + index * BIN, y + height - level(bin.longest), BIN - 1, 3);
  });
  scale(`slowest: ${highest.toFixed(1)} ms (logarithmic)`, y);
}

function scale(text, y) {
  pen.fillStyle = colour("soft");
  pen.textBaseline = "top";
  pen.fillText(text, GUTTER + 6, y);
}

function latencyAt(ms) {
  const near = operations.map((list) => nearest(list, ms)).filter((one) => one && !one.outcome);
  if (!near.length) return "";
  const slowest = near.reduce((one, other) => (one.end - one.start > other.end - other.start ? one : other));
  return `slowest operation at ${seconds(ms)}: ${(slowest.end - slowest.start).toFixed(2)} ms`;
}

/* ---- words ---- */

function describeRole(node, span) {
  if (!span) return "";
  const what = { leader: "led", down: "was down", candidate: "asked for votes" }[span.role] || "followed";
  const term = span.role === "down" ? "" : ` in term ${span.term}`;
  return `${node} ${what}${term} from ${seconds(span.from)} to ${seconds(span.to)}`;
}

function describeOperation(client, one) {
  if (!one) return "";
  const took = `${seconds(one.start)} to ${seconds(one.end)} (${(one.end - one.start).toFixed(2)} ms)`;
  const effect = one.point === null ? "" : ` It took effect at ${seconds(one.point)} at the earliest.`;
  return `${client}: ${run.kinds[one.kind]} ${one.key} ${one.text}. ${took}, ${OUTCOMES[one.outcome]}.${effect}`;
}

/* ---- input ---- */

function rowAt(y) {
  return rows.find((row) => row.y <= y && y < row.y + row.height + 4);
}

function tell(event) {
  const row = rowAt(event.offsetY);
  byId("detail").textContent = (row && event.offsetX > GUTTER && row.at(timeAt(event.offsetX))) || "";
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

/* ---- the rest of the page ---- */

function around(at, before = 200, after = 600) {
  show(at - before, at + after);
  canvas.scrollIntoView({ behavior: "smooth", block: "center" });
}

function goTo(parent, text, at) {
  const button = element("button", text, parent);
  button.onclick = () => around(at);
  return button;
}

function writeHead() {
  byId("title").textContent = run.title;
  byId("verdict").textContent = run.verdict.sentence;
  byId("verdict").className = run.verdict.state;
  for (const text of run.verdict.violations) element("li", text, byId("violations"));
  for (const [name, value] of run.facts) {
    const pair = element("div", "", byId("facts"));
    element("dt", name, pair);
    element("dd", value, pair);
  }
  for (const one of run.expectations) {
    const row = element("tr", "", byId("expectations"));
    for (const text of [one.name, one.limit, one.measured, one.met ? "met" : "missed"]) element("td", text, row);
  }
  byId("expectations").hidden = !run.expectations.length;
  byId("output").textContent = run.output;
  byId("output").hidden = !run.output;
  canvas.setAttribute("aria-label", `${run.verdict.sentence} The lists below have all elections and faults.`);
}

function writeLegend() {
  const ofOperations = [["read", "read"], ["write", "write"], ["failed", "failed"], ["unknown", "unknown outcome"],
    ["point", "earliest moment of its effect"], ["gap", "no write was acknowledged"]];
  const ofNodes = [["leader", "leader"], ["candidate", "candidate"], ["down", "down"]];
  for (const [name, text] of run.clients.length ? [...ofOperations, ...ofNodes] : ofNodes) {
    const item = element("li", "", byId("legend"));
    element("i", "", item).style.background = `var(--${name})`;
    item.append(text);
  }
}

const SVG = "http://www.w3.org/2000/svg";
function shape(name, attributes, parent, text = "") {
  const made = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.textContent = text;
  parent.append(made);
  return made;
}

/* Messages of an election: time runs down, and each node has a line. */
function diagram(election, parent) {
  const names = run.nodes;
  const step = 420 / names.length;
  const column = (node) => 70 + step * (names.indexOf(node) + 0.5);
  const height = 46 + 24 * election.messages.length;
  const side = (at) => {
    if (at > 420) return { x: 500, "text-anchor": "end" };
    return at < 150 ? { x: 96, "text-anchor": "start" } : { x: at, "text-anchor": "middle" };
  };
  const svg = shape("svg", { viewBox: `0 0 500 ${height}`, role: "img", "aria-label": "messages of the election" }, parent);
  for (const name of names) {
    shape("text", { x: column(name), y: 14, "text-anchor": "middle" }, svg, name);
    shape("line", { x1: column(name), y1: 20, x2: column(name), y2: height, stroke: "var(--line)" }, svg);
  }
  election.messages.forEach((message, index) => {
    const y = 40 + 24 * index;
    const [from, to] = [column(message.from), column(message.to)];
    const away = from < to ? -7 : 7;
    const stroke = message.granted ? "var(--good)" : message.granted === false ? "var(--bad)" : "var(--soft)";
    shape("text", { x: 0, y: y + 4, class: "soft" }, svg, `+${(message.at - election.began).toFixed(1)} ms`);
    if (from !== to) {
      shape("line", { x1: from, y1: y, x2: to, y2: y, stroke, "stroke-width": 1.5 }, svg);
      shape("path", { d: `M${to} ${y} l${away} -4 v8 z`, fill: stroke }, svg);
    }
    shape("text", { ...side((from + to) / 2), y: y - 5 }, svg, message.text);
  });
}

function writeElections() {
  const parent = byId("elections");
  if (!run.elections.length) element("p", "No leader was elected during the run.", parent);
  for (const election of run.elections) {
    const figure = element("figure", "", parent);
    const [title, ...lines] = election.lines;
    element("h3", `${seconds(election.won)}: ${title}`, figure);
    for (const line of lines) element("p", line, figure);
    goTo(figure, "show", election.began);
    if (election.messages.length) diagram(election, figure);
  }
}

function writeFaults() {
  const parent = byId("faults");
  if (!run.faults.length) element("p", "None.", parent);
  for (const fault of run.faults) {
    const item = element("li", `${seconds(fault.from)}: ${fault.text} `, parent);
    goTo(item, "show", fault.from);
  }
}

writeHead();
writeLegend();
writeElections();
writeFaults();
readColours();
rows = layOut();
draw();
const moment = /^#([\d.]+)-([\d.]+)$/.exec(location.hash); // such as #3.5-4 for half a second
if (moment) show(Number(moment[1]) * 1000, Number(moment[2]) * 1000);
addEventListener("resize", request);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => { readColours(); request(); });
