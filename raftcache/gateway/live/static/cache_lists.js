/* The lists of the tab Cache: memory, hot keys, slow requests and queues. Nothing is asked while another tab is shown. */

import { MemoryPanel } from "./cache_memory.js";
import { asOf, bar, grid, keyOrQueue, keyText, nothing, Panel } from "./cache_panel.js";
import { byId, element, write } from "./dom.js";
import { bytes, count, duration, elapsed, share, timeOfDay, UNKNOWN } from "./format.js";
import { ask, Failure, Poll } from "./requests.js";
import { button, counted } from "./widgets.js";

const [HOT_SHOWN, SLOW_SHOWN, QUEUES_SHOWN] = [5, 12, 50];
const TOPICS = [
  { topic: "slow", title: "Slow requests", describe: describeSlow, idleShare: 1 }, // takes long only if a node is silent
  { topic: "queues", title: "Queues", describe: describeQueues, idleShare: 10 },
];

export function mountCacheLists(place, page) {
  const [left, right] = [element("div"), element("div")];
  place.append(left, right);
  const isShown = () => page.tab === "cache" && !page.isRecording;
  const memory = new MemoryPanel(left, page);
  const hot = new HotPanel(right, page);
  const polls = TOPICS.map(({ topic, title, describe, idleShare }) => {
    const panel = new Panel(right, topic, title);
    return new Poll((isCurrent) => load(page, panel, topic, describe, isCurrent), isShown, idleShare);
  });
  let before = false;
  page.onChange(() => {
    const shown = isShown() && `${page.access.token}`;
    if (shown && shown !== before) {
      for (const panel of [memory, hot]) panel.begin();
      for (const poll of polls) poll.now();
    }
    before = shown;
    place.hidden = page.isRecording;
    write(byId("cache-note"), page.isRecording ? "A recording has no keys." : "The charts show the past. The lists below do not follow the time bar.").hidden = !page.isPast;
  });
}

/* Asks for a topic, and shows it. `describe` returns a sentence and the content. Returns whether that has succeeded. */
async function load(page, panel, topic, describe, isCurrent = () => true) {
  try {
    const report = await ask(page.access, "GET", `browser/${topic}`);
    if (!isCurrent()) return true;
    const [text, ...content] = describe(report);
    const sentence = `${text} ${asOf(page.recording)}`.trim();
    const unknown = Object.entries(report.unknown ?? {}).map(([node, why]) => `${node} ${why}`);
    panel.say(unknown.length ? `${sentence} This is incomplete: ${unknown.join("; ")}.` : sentence);
    panel.show(...content);
    return true;
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    if (!isCurrent()) return false;
    panel.say(`Not known: ${error.message}.`, true);
    panel.show();
    return false;
  }
}

/* Nodes count the uses of keys only while somebody asks. */
class HotPanel {
  constructor(place, page) {
    this.page = page;
    this.button = button("Sample again", () => this.sample());
    this.panel = new Panel(place, "hot", "Hot keys", this.button);
  }

  begin() {
    if (!this.hasBegun) this.sample();
  }

  async sample() {
    this.hasBegun = this.button.disabled = true;
    this.panel.say("Sampling for a few seconds…");
    this.panel.show();
    this.hasBegun = await load(this.page, this.panel, "hot", (report) => this.describe(report));
    this.button.disabled = false;
  }

  describe({ seconds, reads, writes, most_read, most_written }) {
    const sentence = `${counted(reads, "read")} and ${counted(writes, "write")} in ${count(seconds)} s.`;
    if (!reads && !writes) return [sentence, nothing("No use of a key was counted.")];
    const list = (title, keys, all) => grid([[title, "name"], ["Share", "number"]],
      keys.slice(0, HOT_SHOWN).map((hot) => [bar(element("span", { class: "mono" }, keyOrQueue(hot)), hot.count, all), share(hot.count, all)]));
    return [sentence, element("div", { class: "pair" }, list("Most read", most_read, reads), list("Most written", most_written, writes))];
  }
}

/* Under load, the latest slow requests are mostly small ones that have waited for a large one. */
function describeSlow({ threshold_ms, slowest }) {
  const sentence = `The slowest recent one of each kind. Slow means ${elapsed(threshold_ms)} or more.`;
  if (!slowest.length) return [sentence, nothing("No slow request is recorded.")];
  const request = ({ op, key, within, operations, result }) => element("span", {},
    element("b", {}, op), " ", element("span", { class: "mono" }, key === null ? "" : keyText(key)),
    element("span", { class: "hint" }, `${within ? ` in a ${within} of ${count(operations)}` : ""}${["ok", "forwarded"].includes(result) ? "" : ` (${result})`}`));
  const client = (slow) => element("span", { title: `${slow.client ?? "unknown"}, at ${slow.node}` }, slow.client ?? UNKNOWN);
  return [sentence, grid([["Request", "name"], ["Took", "number"], ["Bytes", "number"], ["Client", "client extra"], ["Time", "number extra"]],
    slowest.slice(0, SLOW_SHOWN).map((slow) => [request(slow), elapsed(slow.duration_ms), bytes(slow.bytes), client(slow), timeOfDay(slow.unix_ms, 0)]))];
}

function describeQueues({ queues }) {
  if (!queues.length) return ["", nothing("There are no work queues.")];
  const shown = [...queues].sort((a, b) => b.failed - a.failed || b.waiting - a.waiting).slice(0, QUEUES_SHOWN);
  const nameOf = (queue) => keyText(queue.namespace) + keyText(queue.name);
  const failed = (queue) => element("span", { class: queue.failed > 0 && "badge bad" }, count(queue.failed));
  const reason = (queue, text) => element("span", {}, element("span", { class: "mono" }, nameOf(queue)), ` ${text}`);
  const reasons = shown.flatMap((queue) => [
    ...queue.reasons.map((failure) => [reason(queue, failure.error ?? "(not recorded)"), count(failure.failed), count(failure.retried)]),
    ...(queue.has_more_reasons ? [[reason(queue, "(not all errors are counted)"), "", ""]] : []),
  ]);
  return [
    shown.length < queues.length ? `The ${shown.length} of ${count(queues.length)} queues with the most failed and waiting jobs.` : "",
    grid([["Queue", "name mono"], ["Waiting", "number"], ["Delayed", "number extra"], ["Claimed", "number"], ["Failed", "number"], ["Oldest", "number"]],
      shown.map((queue) => [nameOf(queue), count(queue.waiting), count(queue.delayed), count(queue.claimed), failed(queue), duration(queue.oldest_ms)])),
    reasons.length ? grid([["Reasons of failures", "reason"], ["Failed", "number"], ["Retried", "number"]], reasons) : null,
  ];
}
