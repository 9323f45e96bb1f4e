/* The charts of the page. Their points are the events `load` of the gateway. */

import { Chart } from "./chart.js";
import { byteUnit, bytes, count, milliseconds, percent, share } from "./format.js";
import { KEPT_MS, VALID_MS } from "./recording.js";
import { countUntil } from "./search.js";
import { signOfVerdict } from "./signs.js";

const SPAN_MS_MIN = 60 * 1000;
const COLOURS = 6;
const WHOLE_STEPS = 3; // an axis that is so long has no fractions

/* A chart has lines for `fields` of the whole cluster, or a line for a field `ofNodes`.
   A chart with `isOptional` is hidden while it has no value above zero. So is the line of refused writes. */
export const TRAFFIC_CHARTS = [
  { title: "Operations per second", format: count, fields: { reads: "reads", writes: "writes", refused: "refused" } },
  { title: "Latency of requests", format: milliseconds, fields: { median: "p50_ms", "99th percentile": "p99_ms" } },
];

export const BACKLOG_CHARTS = [
  { title: "Backlog of native queues", isOptional: true, format: count, least: WHOLE_STEPS, fields: { "waiting jobs": "waiting_jobs", failed: "failed_jobs" } },
  { title: "Elements in the job databases", isOptional: true, format: count, least: WHOLE_STEPS, fields: { "in lists": "list_elements", "in sorted sets": "sorted_set_elements" } },
];

export const CLUSTER_CHARTS = [
  ...BACKLOG_CHARTS,
  { title: "Lag: committed entries not yet applied", format: count, least: WHOLE_STEPS, ofNodes: "lag" },
  { title: "Keys", format: count, least: WHOLE_STEPS, fields: { keys: "keys" } },
  { title: "Processor time", format: percent, ofNodes: "cpu_percent" },
  { title: "Memory", format: bytes, unit: byteUnit, ofNodes: "memory_bytes" },
];

export const CACHE_CHARTS = [
  {
    title: "Fill", format: bytes, unit: byteUnit, fields: { used: "cache_bytes", limit: "cache_bytes_max" },
    headline: (point) => (point.cache_bytes_max ? share(point.cache_bytes, point.cache_bytes_max) : ""),
  },
  {
    title: "Hit ratio", format: percent, least: 100, fields: { "reads that found their key": "hit_percent" },
    headline: (point) => percent(point.hit_percent),
  },
  { title: "Keys removed per second", format: count, least: WHOLE_STEPS, fields: { evictions: "evictions", expiries: "expiries" } },
];

export class Plots {
  constructor(place, kinds, selection) {
    this.selection = selection;
    this.charts = kinds.map((kind) => ({ kind, chart: new Chart(place, kind) }));
  }

  draw(recording, view, span_ms = KEPT_MS) {
    const { loads } = recording;
    const to = view.t;
    const points = loads.slice(countUntil(loads, to - span_ms), countUntil(loads, to));
    const from = Math.min(points[0]?.t_ms ?? to, to - SPAN_MS_MIN);
    const marks = recording.marks().filter((event) => event.is_fault && event.t_ms >= from && event.t_ms <= to).map((event) => event.t_ms);
    const gaps = recording.periods().filter((period) => signOfVerdict(period.verdict).tone === "bad" && period.to > from && period.from < to);
    const latest = view.summary && to - points.at(-1)?.t_ms < (points.at(-1)?.valid_ms ?? VALID_MS) ? points.at(-1) : null;
    for (const { kind, chart } of this.charts) {
      const series = this.seriesOf(kind, view).filter(({ name, of }) => name !== "refused" || points.some(of));
      chart.figure.hidden = Boolean(kind.isOptional) && !series.some(({ of }) => points.some(of));
      chart.draw({ recording, points, from, to, marks, gaps, latest, series });
    }
  }

  /* There are fewer colours than a cluster may have nodes: the selected nodes get theirs first. */
  seriesOf({ fields, ofNodes }, view) {
    if (fields) return Object.entries(fields).map(([name, field], n) => ({ name, colour: field === "refused" ? "text" : `series-${n}`, of: (point) => point[field] ?? null }));
    const first = view.nodes.length > COLOURS ? this.selection.nodesIn(view) : [];
    return [...new Set([...first, ...view.nodes])].map(({ id }, n) => (
      { name: id, colour: n < COLOURS ? `series-${n}` : null, of: (point) => point.nodes[id]?.[ofNodes] ?? null }
    ));
  }
}
