/* The sentence below the picture, which says what the cluster is doing. */

import { describeDuration } from "./feed.js";
import { elapsed } from "./format.js";
import { lastUntil } from "./search.js";
import { signOfDisk } from "./signs.js";

const NEWS_MS = 20000;
const WITHOUT_LEADER = {
  "no leader": "There is no leader. Writes wait until a majority of the nodes has elected one.",
  "no quorum": "Without a majority, no node can be elected and no write is confirmed.",
};

export function captionOf(view, recording) {
  const grown = view.nodes.filter((node) => node.isUp && node.backoff > 1);
  if (view.verdict === "no leader" && grown.length) {
    const longest = elapsed(Math.max(...grown.map((node) => node.election_timeout_ms)));
    return `Writes wait for a leader. Elections have failed, so the timers have grown, up to ${longest}, to give slow votes more time.`;
  }
  const problem = view.writes && view.verdict !== "no quorum" && view.problems[0];
  if (problem) return `${problem[0].toUpperCase()}${problem.slice(1)}.`;
  if (!view.leader) return WITHOUT_LEADER[view.verdict] ?? "";
  const last = lastUntil(recording.feed.filter((event) => event.kind === "election"), view.t);
  if (last?.node === view.leader.id && last.before && view.t < last.t_ms + NEWS_MS) {
    return `${last.node} was elected in term ${last.term}. ${describeDuration(last, recording)}`;
  }
  if (view.nodes.length === 1) return "The only node stores each write. If it fails, no other can take over.";
  if (view.nodes.some(signOfDisk)) return "A write is confirmed as soon as a majority has it on disk.";
  const tail = view.may_fail === 0 ? "" : " If it fails, they elect a new one.";
  return `The leader copies each write to the ${view.verdict === "ok" ? "other nodes" : "nodes that it reaches"}.${tail}`;
}
