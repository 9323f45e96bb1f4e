/* Saves and opens recorded runs: one event per line, as `bin/cluster events --all --json` prints them. */

import { messageOf } from "./access.js";
import { element } from "./dom.js";
import { Recording } from "./recording.js";

const NOT_JUDGED = new Set(["messages", "log"]);
const STATE_MS = 500;

/* Offers a recording as a file. */
export function saveRecording(recording) {
  const lines = recording.saved().map((event) => JSON.stringify(event));
  const file = new Blob([lines.join("\n"), "\n"], { type: "application/jsonl" });
  const link = element("a", { href: URL.createObjectURL(file), download: `${recording.cluster || "cluster"}-events.jsonl` });
  link.click();
  URL.revokeObjectURL(link.href);
}

/* Returns the recording in a file, or throws an error that says why not. */
export async function readRecording(file, access) {
  const recording = new Recording();
  try {
    const lines = (await file.text()).split("\n").filter((line) => line.trim());
    recording.isCut = !isJson(lines.at(-1)); // its writer was interrupted, or is still running
    recording.addAll(lines.slice(0, recording.isCut ? -1 : undefined).map((line) => JSON.parse(line)));
  } catch {
    recording.first_ms = null;
  }
  if (recording.first_ms === null) throw new Error('It is not a recorded run: expected lines of JSON with "t_ms" and "kind".');
  if (!recording.healths.length) recording.addAll(await judge(recording.events, access));
  return recording;
}

function isJson(line) {
  try {
    JSON.parse(line);
    return true;
  } catch {
    return false;
  }
}

/* Files without verdicts, such as those of chaos runs, only have what the nodes have published. The gateway judges them. */
async function judge(events, access) {
  const body = JSON.stringify(essentials(events));
  const response = await access.request("POST", "api/v1/events/judge", body).catch(() => null);
  if (response?.ok) return response.json();
  throw new Error(`The gateway has to evaluate this file, but ${response ? `it answers: ${await messageOf(response)}` : "it does not answer."}`);
}

/* Returns the events that a judgement needs. Changes of roles have events of their own, so few states suffice. */
function essentials(events) {
  const last = new Map();
  return events.filter(({ kind, node, t_ms }) => {
    if (kind !== "state") return !NOT_JUDGED.has(kind);
    const isDue = t_ms >= (last.get(node) ?? -Infinity) + STATE_MS;
    if (isDue) last.set(node, t_ms);
    return isDue;
  });
}
