/* A line chart of values over time, with a legend and the values under the pointer. */

import { colours, prepare } from "./canvas.js";
import { element, reconcile, set, write } from "./dom.js";
import { areAdjacent } from "./recording.js";
import { drawMark } from "./time_axis.js";

const [LEFT, RIGHT, TOP, BOTTOM] = [58, 6, 10, 20];
const TIME_STEPS_MS = [10e3, 15e3, 30e3, 60e3, 120e3, 300e3, 600e3, 900e3, 1800e3];
const TOOLTIP_LINES = 8;

export class Chart {
  /* `format` returns a value as text. `unit` returns the size of the unit in which a value is written.
     The axis reaches `least` or more. `headline` returns a text about the latest point. */
  constructor(place, { title, format, unit = () => 1, least = 0, headline = () => "" }) {
    Object.assign(this, { title, format, unit, least, headline });
    this.latest = element("b");
    this.pointer = null; // a share of the width
    this.canvas = element("canvas", { role: "img", tabindex: 0 });
    this.legend = element("p", { class: "values" });
    this.tooltip = element("div", { class: "tooltip", hidden: "" });
    this.figure = element("figure", { class: "panel" }, element("figcaption", {}, title, this.latest), this.legend, this.canvas, this.tooltip);
    place.append(this.figure);
    this.canvas.addEventListener("pointermove", (event) => this.point((event.offsetX - LEFT) / (this.canvas.clientWidth - LEFT - RIGHT)));
    for (const kind of ["pointerleave", "blur"]) this.canvas.addEventListener(kind, () => this.point(null));
    this.canvas.addEventListener("keydown", (event) => {
      const step = { ArrowLeft: -0.02, ArrowRight: 0.02 }[event.key];
      if (step) this.point((this.pointer ?? 1) + step);
    });
  }

  point(share) {
    this.pointer = share === null ? null : Math.max(0, Math.min(1, share));
    if (this.data) this.draw(this.data);
  }

  /* Draws `series`, each `{ name, colour, of }`, where `of` returns the value of a point or null. Series
     without a colour are grey, and not in the legend. `marks` are times of faults, `gaps` times without writes. */
  draw(data) {
    this.data = data;
    const { points, series, from, to, marks, gaps, latest } = data;
    const named = series.filter((curve) => curve.colour);
    write(this.latest, latest ? this.headline(latest) : "");
    this.list(this.legend, named, latest, series.length - named.length);
    set(this.canvas, { "aria-label": `${this.title}: ${this.legend.textContent}` });
    const size = prepare(this.canvas);
    if (!size) return;
    const { pen, width, height } = size;
    const colour = colours();
    const highest = series.reduce((most, { of }) => Math.max(most, ...points.map((point) => of(point) ?? 0)), this.least);
    const ticks = roundTicks(highest, this.unit(highest));
    const x = (t) => LEFT + ((Math.max(from, Math.min(to, t)) - from) / (to - from)) * (width - LEFT - RIGHT);
    const y = (value) => height - BOTTOM - (value / ticks.at(-1)) * (height - BOTTOM - TOP);
    const frame = { pen, colour, width, height, x, y };
    pen.fillStyle = colour("bad-back");
    for (const gap of gaps) pen.fillRect(x(gap.from), TOP, Math.max(2, x(gap.to) - x(gap.from)), height - BOTTOM - TOP);
    this.drawValueAxis(frame, ticks);
    drawTimeTicks(frame, data);
    pen.fillStyle = colour("bad");
    for (const mark of marks) drawMark(pen, x(mark), TOP - 1);
    for (const curve of [...series.filter((other) => !other.colour), ...named]) drawLine(frame, points, curve);
    this.drawPointer(frame, data);
  }

  drawValueAxis({ pen, colour, width, y }, ticks) {
    pen.textAlign = "right";
    for (const value of ticks) {
      pen.fillStyle = colour("line");
      pen.fillRect(LEFT, Math.round(y(value)), width - LEFT - RIGHT, 1);
      pen.fillStyle = colour("soft");
      pen.fillText(value ? this.format(value) : "0", LEFT - 6, y(value), LEFT - 6);
    }
  }

  drawPointer({ pen, colour, width, height, x, y }, { points, series, from, to, recording }) {
    const distance = (point) => Math.abs(point.t_ms - from - this.pointer * (to - from));
    const point = this.pointer === null ? null : points.reduce((best, candidate) => (distance(candidate) < distance(best) ? candidate : best), points[0]);
    this.tooltip.hidden = !point;
    if (!point) return;
    const at = x(point.t_ms);
    pen.fillStyle = colour("edge");
    pen.fillRect(Math.round(at), TOP, 1, height - BOTTOM - TOP);
    const shown = [...series].sort((a, b) => (b.of(point) ?? -1) - (a.of(point) ?? -1)).slice(0, TOOLTIP_LINES);
    for (const curve of shown.filter(({ of }) => of(point) !== null)) {
      pen.fillStyle = colour(curve.colour ?? "edge");
      pen.fill(new Path2D(`M${at - 3.5} ${y(curve.of(point))}a3.5 3.5 0 1 0 0 -.01z`));
    }
    this.tooltip.replaceChildren(element("b", {}, recording.clock(point.t_ms, 0)), ...shown.map((curve) => this.fill(entry(), curve, point)));
    this.tooltip.style.left = `${at > width / 2 ? at - this.tooltip.offsetWidth : at + 24}px`;
  }

  list(place, series, point, others) {
    const wanted = new Map(series.map((curve) => [curve.name, curve]));
    if (others) wanted.set(null, { name: `${others} more` });
    reconcile(place, wanted, entry, (item, curve) => this.fill(item, curve, point));
  }

  fill(item, { name, colour, of }, point) {
    const [swatch, label, value] = item.children;
    swatch.style.background = `var(--${colour ?? "edge"})`;
    write(label, `${name} `);
    write(value, of ? this.format(point && of(point)) : "");
    return item;
  }
}

function entry() {
  return element("span", {}, element("span", { class: "swatch" }), element("span"), element("b"), element("span", { class: "visually-hidden" }, " · "));
}

/* Returns the values of an axis from 0 to at least `highest`, in steps of 1, 2 or 5 times a power of ten. */
export function roundTicks(highest, unit = 1) {
  if (highest <= 0) return [0, 1];
  const power = 10 ** Math.floor(Math.log10(highest / unit / 4)) * unit;
  const step = [1, 2, 5, 10].find((factor) => 4 * factor * power >= highest) * power;
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, n) => n * step);
}

function drawTimeTicks({ pen, colour, width, height, x }, { from, to, recording }) {
  const step = TIME_STEPS_MS.find((interval) => x(from + interval) - x(from) > 70) ?? TIME_STEPS_MS.at(-1);
  const offset = recording.wallOffset_ms ?? -recording.first_ms;
  pen.textAlign = "center";
  pen.fillStyle = colour("soft");
  for (let t = Math.ceil((from + offset) / step) * step - offset; t <= to; t += step) {
    pen.fillRect(Math.round(x(t)), height - BOTTOM, 1, 4);
    if (x(t) < width - 26) pen.fillText(recording.clock(t + 0.5, 0), x(t), height - 7);
  }
}

function drawLine({ pen, colour, x, y }, points, curve) {
  pen.strokeStyle = colour(curve.colour ?? "edge");
  pen.lineWidth = curve.colour ? 2 : 0.7;
  pen.lineJoin = pen.lineCap = "round";
  pen.beginPath();
  let before = null;
  for (const point of points) {
    const value = curve.of(point);
    if (value !== null && !(before && areAdjacent(before, point))) pen.moveTo(x(point.t_ms) - 0.1, y(value));
    if (value !== null) pen.lineTo(x(point.t_ms), y(value));
    before = value === null ? null : point;
  }
  pen.stroke();
}
