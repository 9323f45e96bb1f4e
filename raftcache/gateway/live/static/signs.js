/* The colour and the icon of each verdict and condition that the gateway reports. */

import { shape } from "./dom.js";

/* Paths in a square of 16 pixels. */
export const ICONS = {
  check: "M3.5 8.5l3 3 6-7",
  cross: "M4.5 4.5l7 7m0-7l-7 7",
  alert: "M8 3.5v5.5m0 3.4v.1",
  question: "M5.5 5.8a2.5 2.5 0 1 1 3.8 2.1c-.9.5-1.3.9-1.3 1.7m0 3v.1",
  cut: "M2.5 8h2.5m6 0h2.5M9.5 3.5l-3 9",
  disk: "M3.5 5c0-2.6 9-2.6 9 0s-9 2.6-9 0v6c0 2.6 9 2.6 9 0V5",
  dots: "M3.5 8h.1m4.4 0h.1m4.4 0h.1",
  star: "M8 2.5l1.7 3.6 3.8.5-2.8 2.7.7 3.9L8 11.3l-3.4 1.9.7-3.9-2.8-2.7 3.8-.5z",
  pause: "M5.5 4v8m5-8v8",
  play: "M5 3.5v9l7.5-4.5z",
  back: "M4 3.5v9m8-9v9L6 8z",
  next: "M12 3.5v9m-8-9v9L10 8z",
  save: "M8 2.5v8m-3-3l3 3 3-3M3 13.5h10",
  open: "M2 4v9h12V5.5H8L6.5 3H2z",
};

const UNKNOWN = { tone: "idle", icon: "question" };
const VERDICTS = {
  ok: { tone: "good", icon: "check" },
  degraded: { tone: "warn", icon: "alert" },
  outage: { tone: "bad", icon: "cross" },
  "no leader": { tone: "bad", icon: "dots" },
  "no quorum": { tone: "bad", icon: "cross" },
  down: { tone: "bad", icon: "cross" },
};
const CONDITIONS = {
  ready: { tone: "good", icon: null },
  behind: { tone: "warn", icon: "dots" },
  starting: { tone: "warn", icon: "dots" },
  "cut off": { tone: "warn", icon: "cut" },
  paused: { tone: "bad", icon: "pause" },
  down: { tone: "bad", icon: "cross" },
  removed: { tone: "idle", icon: "cross" },
};
const DISKS = {
  slow: { tone: "warn", text: "recently slow" }, // a node remembers a slow write for some time
  stalled: { tone: "bad", text: "stalled" },
  full: { tone: "bad", text: "full" },
};

export const signOfVerdict = (verdict) => VERDICTS[verdict] ?? UNKNOWN;
export const signOfNode = (node) => signOfDisk(node) ?? CONDITIONS[node.condition] ?? UNKNOWN;
export const roleName = (role) => (role === "pre_candidate" ? "pre-vote" : role ?? "");

/* Returns the verdict as the page shows it: a stop of writes is an outage, even if there is a leader. */
export function shownVerdict({ verdict, writes }) {
  return writes && signOfVerdict(verdict).tone !== "bad" ? "outage" : verdict;
}

/* Without a majority, no node can take over. That is an outage, whereas an election is none. */
export const wordOfVerdict = (shown) => (["no quorum", "down"].includes(shown) ? "outage" : shown);

/* Returns the sign and the note of a node with a bad disk, or null. It is worse to be down or cut off.
   An injected fault shows before the node has noticed it. Older recordings lack `disk`. */
export function signOfDisk({ disk, disk_fault, isUp, condition }) {
  if (!(disk || disk_fault) || !isUp || condition === "cut off") return null;
  const { tone, text } = DISKS[disk] ?? DISKS.slow;
  return { tone, icon: "disk", note: `disk: ${tone === "bad" ? text : disk_fault || text}` };
}

/* Returns the sign of a message: a diamond for those of a pre-vote, else a circle. */
export function dotOf(kind, r) {
  const corner = r * 1.25;
  if (kind?.startsWith("pre-")) return shape("path", { class: "dot", d: `M0 ${-corner}L${corner} 0L0 ${corner}L${-corner} 0z` });
  return shape("circle", { class: "dot", r });
}

export function icon(name) {
  return shape("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, shape("path", { d: ICONS[name] }));
}
