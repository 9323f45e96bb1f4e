/* Calculates what the charts show from the `status` events of the nodes. */

import { BACKGROUND, BOUNDS, WRITES } from "./constants.js";

/* Returns a point for each second: operations, latencies, lag, keys and memory. */
export function measure(recording) {
  const points = new Map();
  const at = (t) => {
    const second = Math.round(t / 1000);
    if (!points.has(second)) {
      points.set(second, { t_ms: second * 1000, reads: 0, writes: 0, counts: BOUNDS.map(() => 0).concat(0), lag: 0, keys: 0, memory: 0, cpu: 0 });
    }
    return points.get(second);
  };
  for (const node of recording.nodes.values()) {
    node.statuses.forEach((status, n) => {
      const point = at(status.t_ms);
      point.keys = Math.max(point.keys, status.sizes.keys);
      point.memory = Math.max(point.memory, status.metrics?.process?.memory_bytes ?? status.sizes.bytes);
      point.lag = Math.max(point.lag, ...status.peers.map((peer) => peer.lag), 0);
      const before = node.statuses[n - 1];
      if (before && before.pid === status.pid && status.metrics) addLoad(point, before, status);
    });
  }
  return [...points.values()].sort((a, b) => a.t_ms - b.t_ms).map(finish);
}

function addLoad(point, before, status) {
  const seconds = (status.t_ms - before.t_ms) / 1000;
  const cpu = status.metrics.process.cpu_seconds - before.metrics.process.cpu_seconds;
  point.cpu = Math.max(point.cpu, (100 * cpu) / seconds);
  const [now, earlier] = [countRequests(status), countRequests(before)];
  point.reads += (now.reads - earlier.reads) / seconds;
  point.writes += (now.writes - earlier.writes) / seconds;
  status.metrics.latency.counts.forEach((count, n) => {
    point.counts[n] += count - before.metrics.latency.counts[n];
  });
}

/* Requests that were forwarded are counted by the leader. */
function countRequests(status) {
  const counts = { reads: 0, writes: 0 };
  for (const [operation, result, count] of status.metrics.requests) {
    if (BACKGROUND.has(operation) || result !== "ok") continue;
    counts[WRITES.has(operation) ? "writes" : "reads"] += count;
  }
  return counts;
}

function finish(point) {
  const { counts, ...rest } = point;
  return { ...rest, p50: quantile(counts, 0.5), p99: quantile(counts, 0.99) };
}

/* Returns a quantile in milliseconds, interpolated within its bucket; null without requests. */
export function quantile(counts, share) {
  const total = counts.reduce((sum, count) => sum + count, 0);
  if (!total) return null;
  let left = share * total;
  for (const [n, count] of counts.entries()) {
    if (count && left <= count) {
      const low = BOUNDS[n - 1] ?? 0;
      const high = BOUNDS[n] ?? BOUNDS[BOUNDS.length - 1];
      return 1000 * (low + (high - low) * (left / count));
    }
    left -= count;
  }
  return 1000 * BOUNDS[BOUNDS.length - 1];
}

/* Returns the times without a leader, in which no writes were possible. */
export function interruptions(recording) {
  return recording.feed
    .filter((event) => event.kind === "election" && event.before !== null)
    .map((event) => ({ from: event.began_ms, to: event.t_ms }));
}
