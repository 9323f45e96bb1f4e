/* The Queues tab: work queues, their failed jobs, and the backlog in the job databases. */

import { bar, errorText, grid, keyText, load, nothing, Panel, queueText } from "./cache_panel.js";
import { byId, element, write } from "./dom.js";
import { FailedJobs } from "./failed_jobs.js";
import { count, duration, UNKNOWN } from "./format.js";
import { Poll } from "./requests.js";
import { button } from "./widgets.js";

const [QUEUES_SHOWN, LONGEST_SHOWN] = [500, 20];
const IDLE_SHARE = 10;

/* A long table must not push the failed jobs and the backlog out of sight. */
const scrolling = (label, table) => element("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, table);

export class QueueLists {
  constructor(place, page) {
    const left = element("div");
    place.append(left);
    this.queues = new Panel(left, "work-queues", "Work queues");
    this.failed = new FailedJobs(place, page, () => this.poll.now());
    this.backlog = new Panel(left, "backlog", "Longest lists and sorted sets");
    const isShown = () => page.tab === "queues" && !page.isRecording;
    this.poll = new Poll((isCurrent) => this.load(page, isCurrent), isShown, IDLE_SHARE);
    let before = false;
    page.onChange(() => {
      const shown = isShown() && `${page.access.token}`;
      if (shown && shown !== before) this.poll.now();
      before = shown;
      place.hidden = page.isRecording;
      write(byId("queues-note"), page.isRecording ? "A recording has no keys." : "The lists below do not follow the time bar.").hidden = !page.isPast;
    });
  }

  async load(page, isCurrent) {
    const isKnown = await load(page, this.queues, "queues", (report) => this.describe(report), isCurrent);
    if (!isCurrent()) return isKnown;
    if (isKnown) return this.failed.load();
    this.backlog.say("Not known.", true);
    this.backlog.show();
    return false;
  }

  describe({ queues, longest, idle }) {
    const sorted = [...queues].sort((a, b) => b.failed - a.failed || b.waiting - a.waiting);
    this.failed.take(sorted);
    this.drawBacklog(longest && [...longest.slice(0, LONGEST_SHOWN), ...idle]);
    if (!queues.length) return ["", nothing("There are no work queues.")];
    const shown = sorted.slice(0, QUEUES_SHOWN);
    const select = (queue) => button(count(queue.failed), () => this.failed.select(queue.prefix),
      { class: "badge bad", "aria-label": `${count(queue.failed)} failed in ${queueText(queue)}` });
    const reason = (queue, text) => element("span", {}, element("span", { class: "mono" }, queueText(queue)), ` ${text}`);
    const reasons = shown.flatMap((queue) => [
      ...queue.reasons.map((failure) => [reason(queue, errorText(failure.error) ?? "(no exception recorded)"), count(failure.failed), count(failure.retried)]),
      ...(queue.has_more_reasons ? [[reason(queue, "(not all errors are counted)"), "", ""]] : []),
    ]);
    return [
      shown.length < queues.length ? `The ${shown.length} of ${count(queues.length)} queues with the most failed and waiting jobs.` : "",
      scrolling("Work queues", grid([["Queue", "name mono"], ["Waiting", "number"], ["Delayed", "number extra"], ["Claimed", "number"], ["Failed", "number"], ["Oldest", "number"]],
        shown.map((queue) => [queueText(queue), count(queue.waiting), count(queue.delayed), count(queue.claimed), queue.failed ? select(queue) : "0", duration(queue.oldest_ms)]))),
      reasons.length ? scrolling("Errors", grid([["Errors", "reason"], ["Failed", "number"], ["Retrying", "number"]], reasons)) : null,
    ];
  }

  drawBacklog(longest) {
    this.backlog.say("In the job databases, which cache.never_evict names. A busy worker does not count as waiting.");
    if (!longest?.length) return this.backlog.show(nothing(longest ? "There are none." : "The nodes are counting them."));
    const name = (item) => bar(element("span", { class: "mono" }, keyText(item.key)), item.length, longest[0].length);
    const headings = [
      ["Key", "name"], ["Database", "number extra"], ["Type", "number extra"], ["Length", "number"], ["Waiting workers", "number"], ["Last served", "number"],
    ];
    const row = (item) => [name(item), String(item.database), item.type, count(item.length), count(item.waiting_workers), lastServed(item)];
    this.backlog.show(grid(headings, longest.map(row)));
  }
}

function lastServed({ length, last_served_ms, unserved_ms }) {
  if (last_served_ms !== null) return `${duration(last_served_ms)} ago`;
  return length && unserved_ms !== null ? `not in ${duration(unserved_ms)}` : UNKNOWN;
}
