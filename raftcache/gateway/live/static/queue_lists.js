/* The Queues tab: one table of all queues, and the errors and failed jobs of work queues. */

import { errorText, grid, keyText, load, nothing, Panel, queueText } from "./cache_panel.js";
import { byId, element, write } from "./dom.js";
import { FailedJobs } from "./failed_jobs.js";
import { count, duration, UNKNOWN } from "./format.js";
import { Poll, silenceMs } from "./requests.js";
import { button } from "./widgets.js";

const QUEUES_SHOWN = 500;
const IDLE_SHARE = 10;
const TYPES = { native: "native queue", list: "list", zset: "sorted set", group: "consumer group" };
const FIGURES = { waiting: "Waiting", delayed: "Delayed", pending: "Pending", failed: "Failed", connected_workers: "Workers", oldest_ms: "Oldest", unserved_ms: "Last served" };
const GROUP_FIGURES = { waiting: "Lag" };

/* A long table must not push the failed jobs and the charts out of sight. */
const scrolling = (label, table) => element("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, table);

export class QueueLists {
  constructor(place, page) {
    this.page = page;
    this.place = place;
    this.hasNativeQueues = false;
    this.queues = new Panel(byId("queue-table"), "all-queues", "Queues");
    this.failed = new FailedJobs(place, page, () => this.poll.now());
    this.errors = new Panel(place, "queue-errors", "Errors of native queues");
    // The banner names the queues that are not served, so the other tabs need the report too.
    const isWanted = () => !page.isRecording && (page.tab === "queues" || (!page.isPast && mayHaveBacklog(page.view())));
    this.poll = new Poll((isCurrent) => this.load(isCurrent), isWanted, IDLE_SHARE, () => silenceMs(page));
    let before = false;
    const update = () => {
      const wanted = isWanted() && `${page.tab === "queues"} ${page.access.token}`;
      if (wanted && wanted !== before) this.poll.now();
      if (!wanted) page.queues = null;
      before = wanted;
    };
    page.onEvents(update);
    page.onChange(() => {
      update();
      this.showPanels();
      write(byId("queues-note"), page.isRecording ? "A recording has no keys." : "Only the charts follow the time bar.").hidden = !page.isPast;
    });
  }

  showPanels() {
    byId("queue-table").hidden = this.page.isRecording;
    this.place.hidden = this.page.isRecording || !this.hasNativeQueues;
  }

  async load(isCurrent) {
    const isKnown = await load(this.page, this.queues, "queues", (report) => this.describe(report), isCurrent);
    if (!isCurrent()) return isKnown;
    if (isKnown) return this.page.tab !== "queues" || this.failed.load();
    this.page.queues = null;
    this.errors.show(nothing("Not known."));
    return false;
  }

  describe(report) {
    this.page.queues = report;
    const workQueues = [...report.queues].sort((a, b) => b.failed - a.failed || b.waiting - a.waiting);
    this.hasNativeQueues = workQueues.length > 0;
    this.showPanels();
    this.failed.take(workQueues);
    this.drawErrors(workQueues.slice(0, QUEUES_SHOWN));
    const shown = report.rows.slice(0, QUEUES_SHOWN);
    if (!shown.length) return [omissionsOf(report), nothing("No queues were found.")];
    const fields = Object.keys(FIGURES).filter((field) => shown.some((queue) => queue[field] !== null));
    const headings = [["Queue", "name"], ["Type", "type"], ...fields.map((field) => [FIGURES[field], "number"])];
    const rows = shown.map((queue) => [nameOf(queue), typeOf(queue), ...fields.map((field) => this.cell(queue, field))]);
    return [omissionsOf(report), scrolling("Queues", grid(headings, rows)), element("p", { class: "hint legend" }, legendOf(shown))];
  }

  /* A narrow screen has no headings. It shows the label of each figure that the queue has. */
  cell(queue, field) {
    const figure = this.figure(queue, field);
    if (figure === UNKNOWN) return figure;
    const label = (queue.type === "group" && GROUP_FIGURES[field]) || FIGURES[field];
    return element("span", { "data-label": label }, figure);
  }

  figure(queue, field) {
    if (field === "unserved_ms") return lastServed(queue);
    if (field === "oldest_ms") return duration(queue.oldest_ms);
    if (field === "waiting" && !queue.needs_workers) return queue.waiting ? `(${count(queue.waiting)})` : UNKNOWN;
    if (field !== "failed" || !queue.failed) return count(queue[field]);
    if (queue.type !== "native") return element("span", { class: "badge bad" }, count(queue.failed));
    return button(count(queue.failed), () => this.failed.select(queue.prefix),
      { class: "badge bad", "aria-label": `${count(queue.failed)} failed in ${queueText(queue)}` });
  }

  drawErrors(queues) {
    const reason = (queue, text) => element("span", {}, element("span", { class: "mono" }, queueText(queue)), ` ${text}`);
    const reasons = queues.flatMap((queue) => [
      ...queue.reasons.map((failure) => [reason(queue, errorText(failure.error) ?? "(no exception recorded)"), count(failure.failed), count(failure.retried)]),
      ...(queue.has_more_reasons ? [[reason(queue, "(not all errors are counted)"), "", ""]] : []),
    ]);
    const headings = [["Error", "reason"], ["Failed", "number"], ["Retrying", "number"]];
    this.errors.show(reasons.length ? scrolling("Errors", grid(headings, reasons)) : nothing("No errors are recorded."));
  }
}

function mayHaveBacklog({ leader }) {
  const jobs = leader?.status?.jobs;
  return Boolean(jobs?.waiting || jobs?.streams || jobs?.collections?.some((totals) => totals.elements));
}

function nameOf(queue) {
  const group = queue.group === null ? "" : ` (group ${keyText(queue.group)})`;
  const name = element("span", { class: "mono" }, queueText(queue) + group);
  return queue.is_stalled ? element("span", {}, name, " ", element("span", { class: "badge warn" }, "no job taken")) : name;
}

const typeOf = ({ type, database }) => TYPES[type] + (database === null ? "" : `, database ${database}`);

function lastServed({ waiting, needs_workers, last_served_ms, unserved_ms }) {
  if (last_served_ms !== null) return `${duration(last_served_ms)} ago`;
  return waiting && needs_workers && unserved_ms !== null ? `not in ${duration(unserved_ms)}` : UNKNOWN;
}

function omissionsOf({ rows, longest, has_more_keys, has_more_groups, unlisted_databases = [] }) {
  return [
    rows.length > QUEUES_SHOWN && `The ${QUEUES_SHOWN} most urgent of ${count(rows.length)} queues.`,
    !longest && "The nodes are still counting the lists and sorted sets.",
    has_more_keys && "Only the longest lists and sorted sets were examined.",
    has_more_groups && "Not all consumer groups were read.",
    ...unlisted_databases.map((number) => `The queues of database ${number} are not listed, because it is not in cache.never_evict.`),
  ].filter(Boolean).join(" ");
}

function legendOf(queues) {
  return [
    queues.some((queue) => queue.type === "group") && "For a consumer group, Waiting is its lag.",
    queues.some((queue) => queue.connected_workers !== null) && "Workers are the open connections that have asked the queue for a job, idle or busy.",
    queues.some((queue) => queue.needs_workers && queue.failed === null) && "Failed jobs are counted only where a number is shown.",
    queues.some((queue) => queue.waiting && !queue.needs_workers) && "A length in parentheses may count scheduled, running or finished jobs.",
  ].filter(Boolean).join(" ");
}
