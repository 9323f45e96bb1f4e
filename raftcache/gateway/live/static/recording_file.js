/* Saves and opens recorded runs: one event per line, as `bin/cluster events --all --json` prints them. */

import { element } from "./dom.js";
import { Recording } from "./recording.js";

/* Offers a recording as a file. */
export function saveRecording(recording) {
  const lines = recording.events.map((event) => JSON.stringify(event));
  const file = new Blob([lines.join("\n"), "\n"], { type: "application/jsonl" });
  const link = element("a", { href: URL.createObjectURL(file), download: `${recording.cluster || "cluster"}-events.jsonl` });
  link.click();
  URL.revokeObjectURL(link.href);
}

/* Returns the recording in a file; null if it is none. */
export async function readRecording(file) {
  const events = [];
  for (const line of (await file.text()).split("\n")) {
    if (!line.trim()) continue;
    try {
      events.push(JSON.parse(line));
    } catch {
      return null;
    }
  }
  const isExplained = events.some((event) => event.kind === "election");
  const recording = new Recording();
  recording.addAll(isExplained ? events : [...events, ...electionsOf(events)]);
  return recording.first_ms === null ? null : recording;
}

/* Events of `bin/cluster events` and of chaos runs tell who leads; the gateway adds explanations. */
function electionsOf(events) {
  return events
    .filter((event) => event.kind === "role" && event.role === "leader")
    .map(({ t_ms, node, term, votes = [], reason }) => {
      const text = `${node} leads in term ${term}${votes.length ? `, by the votes of ${votes.join(", ")}` : ""}`;
      return { t_ms, kind: "election", node, term, before: null, text, details: reason ? [reason] : [] };
    });
}
