/* The memory by prefix. Measuring reads the names of all keys of a folder, so it never repeats by itself. */

import { messageOf } from "./access.js";
import { escaped, fromJson, NOTHING, percentEncoded } from "./bytes.js";
import { asOf, bar, grid, keyOrQueue, nothing, Panel } from "./cache_panel.js";
import { element, set, write } from "./dom.js";
import { bytes, count, duration, share } from "./format.js";
import { eventsOf, Failure } from "./requests.js";
import { button, counted, pathButtons } from "./widgets.js";

const LARGEST_SHOWN = 5;
const MOMENT_MS = 2000; // in a longer scan, evictions can make the sum exceed the limit

export class MemoryPanel {
  constructor(place, page) {
    this.page = page;
    this.prefix = NOTHING;
    this.results = new Map(); // by readable prefix, so that going back needs no scan
    this.scan = null;
    this.button = button("Measure again", () => (this.scan ? this.scan.abort() : this.measureAgain()));
    this.panel = new Panel(place, "memory", "Memory by prefix", this.button);
    this.path = element("nav", { class: "path mono", "aria-label": "Prefix" });
    this.progress = element("progress", { "aria-label": "Keys measured", hidden: true });
    this.panel.heading.after(this.path, this.progress);
  }

  /* Measures when the tab is shown, unless that was done or stopped before. */
  begin() {
    if (!this.hasBegun) this.enter(this.prefix);
  }

  measureAgain() {
    this.results.clear();
    this.enter(this.prefix);
  }

  async enter(prefix) {
    this.scan?.abort();
    Object.assign(this, { prefix, scan: null, hasBegun: true });
    const hasFocus = [this.path, this.panel.content].some((part) => part.contains(document.activeElement));
    this.path.replaceChildren(...pathButtons(prefix, (start) => this.enter(start)));
    if (hasFocus) this.path.lastChild.focus({ preventScroll: true });
    const known = this.results.get(escaped(prefix));
    if (known) return this.finish(known);
    const scan = (this.scan = new AbortController());
    this.drawProgress(null);
    try {
      const began = performance.now();
      const report = await this.measure(prefix, scan.signal);
      const result = { report, took_ms: performance.now() - began, time: asOf(this.page.recording) };
      this.results.set(escaped(prefix), result);
      if (scan === this.scan) this.finish(result);
    } catch (error) {
      if (scan !== this.scan) return;
      this.finish(null);
      this.hasBegun = scan.signal.aborted;
      if (scan.signal.aborted) this.panel.say("Stopped. The figures cover only the keys that were measured until then.");
      else this.panel.say(`The measurement is incomplete: ${error instanceof Failure ? error.message : "the gateway does not answer"}.`, true);
    }
  }

  async measure(prefix, signal) {
    const response = await this.page.access.request("GET", `api/v1/browser/memory?prefix=${percentEncoded(prefix)}`, undefined, signal);
    if (!response.ok) throw new Failure(await messageOf(response));
    for await (const fields of eventsOf(response.body)) {
      signal.throwIfAborted();
      const data = JSON.parse(fields.get("data") ?? "null");
      if (fields.get("event") === "result") return data;
      if (fields.get("event") === "error") throw new Failure(data.message);
      if (data?.total) this.drawProgress(data);
    }
    throw new Failure("the gateway has ended it");
  }

  drawProgress(report) {
    write(this.button, "Stop");
    set(this.progress, { hidden: false, value: report?.total.keys ?? null, max: report?.keys_expected || 1 });
    this.panel.say(report ? `Measuring: ${count(report.total.keys)} of about ${counted(report.keys_expected, "key")}…` : "Measuring…");
    this.panel.show(...(report ? this.tables(report) : []));
  }

  finish(result) {
    this.scan = null;
    write(this.button, "Measure again");
    this.progress.hidden = true;
    if (!result) return;
    const { report, took_ms, time } = result;
    const caveat = took_ms < MOMENT_MS ? "" : ` over ${duration(took_ms)}, so the sums are not those of one moment`;
    this.panel.say(`${bytes(report.total.bytes)} in ${counted(report.total.keys, "key")}, as the limit counts them. Measured on ${report.node}${caveat}. ${time}`);
    this.panel.show(...(report.total.keys ? this.tables(report) : [nothing(this.prefix.length ? "There are no keys with this prefix." : "The cache is empty.")]));
  }

  tables({ total, folders, other, other_folders, direct, largest }) {
    const name = (prefix) => button(escaped(prefix.subarray(this.prefix.length)), () => this.enter(prefix), { class: "quiet mono" });
    const rest = (text) => element("span", { class: "hint" }, text);
    const parts = [...folders.map((subfolder) => [name(fromJson(subfolder.prefix)), subfolder]), [rest(counted(other_folders, "smaller folder")), other], [rest(`keys in no ${this.prefix.length ? "subfolder" : "folder"}`), direct]];
    const tile = (size, text) => element("div", { class: "tile" }, element("b", {}, bytes(size)), element("span", {}, text));
    return [
      element("div", { class: "tiles" }, tile(total.expiring_bytes, "expires"), tile(total.evictable_bytes, "may be evicted"), tile(total.pinned_bytes, "is pinned")),
      grid([["Prefix", "name"], ["Memory", "number"], ["Share", "number extra"], ["Keys", "number"]],
        parts.filter(([, part]) => part.keys).sort((a, b) => b[1].bytes - a[1].bytes)
          .map(([label, part]) => [bar(label, part.bytes, total.bytes), bytes(part.bytes), share(part.bytes, total.bytes), count(part.keys)])),
      grid([["Largest keys", "name mono"], ["Memory", "number"], ["TTL", "number"]],
        largest.slice(0, LARGEST_SHOWN).map((item) => [keyOrQueue(item), bytes(item.bytes), item.ttl_ms === null ? "none" : duration(item.ttl_ms)])),
    ];
  }
}
