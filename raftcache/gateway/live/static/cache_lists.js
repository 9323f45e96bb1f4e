/* The lists of the tab Cache: memory, hot keys and slow requests. Nothing is asked while another tab is shown. */

import { MemoryPanel } from "./cache_memory.js";
import { bar, grid, keyOrQueue, keyText, load, nothing, Panel } from "./cache_panel.js";
import { byId, element, write } from "./dom.js";
import { bytes, count, elapsed, milliseconds, share, timeOfDay, UNKNOWN } from "./format.js";
import { Poll } from "./requests.js";
import { button, counted } from "./widgets.js";

const [HOT_SHOWN, SLOW_SHOWN, COMMANDS_SHOWN] = [5, 12, 20];

export function mountCacheLists(place, page) {
  const [left, right] = [element("div"), element("div")];
  place.append(left, right);
  const isShown = () => page.tab === "cache" && !page.isRecording;
  const memory = new MemoryPanel(left, page);
  const hot = new HotPanel(right, page);
  const slow = new Panel(right, "slow", "Slow requests");
  const poll = new Poll((isCurrent) => load(page, slow, "slow", describeSlow, isCurrent), isShown, 1); // takes long only if a node is silent
  let before = false;
  page.onChange(() => {
    const shown = isShown() && `${page.access.token}`;
    if (shown && shown !== before) {
      for (const panel of [memory, hot]) panel.begin();
      poll.now();
    }
    before = shown;
    place.hidden = page.isRecording;
    write(byId("cache-note"), page.isRecording ? "A recording has no keys." : "The charts show the past. The lists below do not follow the time bar.").hidden = !page.isPast;
  });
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
function describeSlow({ threshold_ms, slowest, redis_commands }) {
  const sentence = `The slowest recent one of each kind. Slow means ${elapsed(threshold_ms)} or more.`;
  const requests = slowest.length ? slowTable(slowest) : nothing("No slow request is recorded.");
  return redis_commands?.length ? [sentence, requests, commandTable(redis_commands)] : [sentence, requests];
}

/* Commands with errors come first, and then the commands that have taken the most time. */
function commandTable(commands) {
  const row = ({ command, calls, failed, rejected, duration_us }) => [element("b", {}, command.toUpperCase().replace("|", " ")),
    count(calls + rejected), count(failed + rejected), duration_us ? milliseconds(duration_us / calls / 1000) : UNKNOWN];
  return grid([["Redis command", "name"], ["Calls", "number"], ["Errors", "number"], ["Average", "number"]], commands.slice(0, COMMANDS_SHOWN).map(row));
}

function slowTable(slowest) {
  const request = ({ op, key, within, operations, result }) => element("span", {},
    element("b", {}, op), " ", element("span", { class: "mono" }, key === null ? "" : keyText(key)),
    element("span", { class: "hint" }, `${within && operations > 1 ? ` in a ${within} of ${count(operations)}` : ""}${["ok", "forwarded"].includes(result) ? "" : ` (${result})`}`));
  const client = (slow) => element("span", { title: `${slow.client ?? "unknown"}, at ${slow.node}` }, slow.client ?? UNKNOWN);
  return grid([["Request", "name"], ["Took", "number"], ["Bytes", "number extra"], ["Client", "client"], ["Time", "number extra"]],
    slowest.slice(0, SLOW_SHOWN).map((slow) => [request(slow), elapsed(slow.duration_ms), bytes(slow.bytes), client(slow), timeOfDay(slow.unix_ms, 0)]));
}
