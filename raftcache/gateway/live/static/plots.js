/* The charts of the page. */

import { drawChart } from "./chart.js";
import { element, write } from "./dom.js";
import { isFault } from "./feed.js";
import { interruptions, measure } from "./measures.js";

const SPAN_MS = 10 * 60 * 1000;
const SPAN_MS_MIN = 60 * 1000;

const number = new Intl.NumberFormat("en", { maximumFractionDigits: 1, signDisplay: "negative" });
const bytes = (value) => (value >= 2 ** 20 ? `${number.format(value / 2 ** 20)} MiB` : `${number.format(value / 1024)} KiB`);
const ms = (value) => `${number.format(value)} ms`;
const count = (value) => number.format(value);

const CHARTS = [
  { title: "Operations per second", format: count, series: [{ name: "reads", of: (p) => p.reads }, { name: "writes", of: (p) => p.writes }] },
  { title: "Latency of requests", format: ms, series: [{ name: "median", of: (p) => p.p50 }, { name: "99 %", of: (p) => p.p99 }] },
  { title: "Entries not yet on every node", format: count, series: [{ name: "largest lag", of: (p) => p.lag }] },
  { title: "Keys", format: count, series: [{ name: "keys", of: (p) => p.keys }] },
  { title: "Processor time of a node", format: (value) => `${number.format(value)} %`, series: [{ name: "largest", of: (p) => p.cpu }] },
  { title: "Memory of a node", format: bytes, series: [{ name: "largest", of: (p) => p.memory }] },
];

export class Plots {
  constructor(place) {
    this.charts = CHARTS.map((chart) => {
      const canvas = element("canvas", { role: "img" });
      const value = element("p", { class: "values" });
      place.append(element("figure", { class: "panel" }, element("figcaption", {}, chart.title), value, canvas));
      return { ...chart, canvas, value };
    });
    place.append(element("p", { class: "hint" }, "▼ marks faults. Coloured areas are times without a leader: no writes were possible."));
  }

  draw(recording, t) {
    const points = measure(recording).filter((point) => point.t_ms <= t && point.t_ms > t - SPAN_MS);
    const from = Math.min(points[0]?.t_ms ?? t, t - SPAN_MS_MIN);
    const marks = recording.feed.filter((event) => isFault(event) && event.t_ms <= t).map((event) => event.t_ms);
    const gaps = interruptions(recording).filter((gap) => gap.to > from && gap.from < t);
    for (const chart of this.charts) {
      drawChart(chart.canvas, { ...chart, points, from, to: t, marks, gaps });
      const last = points[points.length - 1];
      const texts = chart.series.map(({ name, of }) => `${name} ${last && of(last) !== null ? chart.format(of(last)) : "–"}`);
      write(chart.value, texts.join(" · "));
      chart.canvas.setAttribute("aria-label", `${chart.title}: ${texts.join(", ")}`);
    }
  }
}
