/* Draws a line chart of values over time. */

import { colours, prepare } from "./canvas.js";

const HEIGHT = 120;
const BOTTOM = 18;
const GAP_MS = 5000;
const DASHES = [[], [5, 3]];

/* Draws series, each `{ name, of }`, where `of` returns the value of a point or null.

   `marks` are times of faults, `gaps` are times without writes. */
export function drawChart(canvas, { points, series, from, to, format, marks = [], gaps = [] }) {
  const size = prepare(canvas, HEIGHT);
  if (!size) return;
  const { pen, width } = size;
  const colour = colours();
  const x = (t) => ((t - from) / (to - from)) * width;
  const top = ceiling(Math.max(0, ...points.flatMap((point) => series.map((one) => one.of(point) ?? 0))));
  const y = (value) => HEIGHT - BOTTOM - (value / top) * (HEIGHT - BOTTOM - 18);
  pen.fillStyle = colour("gap");
  for (const gap of gaps) pen.fillRect(x(gap.from), 16, Math.max(2, x(gap.to) - x(gap.from)), HEIGHT - BOTTOM - 16);
  drawScale(pen, { colour, width, y, top, format, from, to });
  pen.fillStyle = colour("fault");
  pen.textAlign = "center";
  for (const mark of marks) if (mark >= from) pen.fillText("▼", x(mark), 26);
  series.forEach((one, index) => drawLine(pen, points, one.of, { x, y, colour: colour(`series-${index}`), dash: DASHES[index] }));
}

function drawScale(pen, { colour, width, y, top, format, from, to }) {
  pen.strokeStyle = colour("line");
  pen.lineWidth = 1;
  for (const value of [0, top / 2, top]) {
    pen.beginPath();
    pen.moveTo(0, Math.round(y(value)) + 0.5);
    pen.lineTo(width, Math.round(y(value)) + 0.5);
    pen.stroke();
  }
  pen.fillStyle = colour("soft");
  pen.textAlign = "left";
  pen.fillText(format(top), 2, y(top) - 4);
  pen.fillText(ago(to - from), 2, HEIGHT - 4);
  pen.textAlign = "right";
  pen.fillText("now", width - 2, HEIGHT - 4);
}

function drawLine(pen, points, of, { x, y, colour, dash }) {
  pen.strokeStyle = colour;
  pen.lineWidth = 2;
  pen.lineJoin = "round";
  pen.setLineDash(dash);
  pen.beginPath();
  let before = null;
  for (const point of points) {
    const value = of(point);
    if (value === null) {
      before = null;
      continue;
    }
    const follows = before !== null && point.t_ms - before < GAP_MS;
    if (follows) pen.lineTo(x(point.t_ms), y(value));
    else pen.moveTo(x(point.t_ms), y(value));
    before = point.t_ms;
  }
  pen.stroke();
  pen.setLineDash([]);
}

function ago(ms) {
  const seconds = Math.round(ms / 1000);
  return seconds < 120 ? `${seconds} s ago` : `${Math.round(seconds / 60)} min ago`;
}

/* Returns the next of 1, 2, 5, 10, 20, ... */
function ceiling(value) {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((step) => step * power >= value) * power;
}
