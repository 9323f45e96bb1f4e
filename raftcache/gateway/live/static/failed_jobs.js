/* The failed jobs of one work queue, page by page. Values and errors are only shown as text. */

import { equal, escaped, fromJson, readableValue } from "./bytes.js";
import { errorText, nothing, Panel, queueText } from "./cache_panel.js";
import { element, set, write } from "./dom.js";
import { bytes } from "./format.js";
import { ask, Failure } from "./requests.js";
import { button, counted } from "./widgets.js";

const CHANGED_AT_ONCE = 100; // the limit of the gateway
const OTHERS_SHOWN = 5;
const DONE = { retry: "Retried", discard: "Discarded" };

export class FailedJobs {
  /* `onChanged` is called after jobs may have changed. */
  constructor(place, page, onChanged) {
    Object.assign(this, { page, onChanged, queues: [], queue: null, starts: [0], next: null, round: 0 });
    this.isBusy = false;
    this.isOutdated = false; // jobs were changed or others were asked for, and the list does not show that yet
    this.keepsQueue = false;
    this.all = element("div", { class: "buttons", hidden: true },
      this.action("Retry all", "retry"), this.action("Discard all", "discard"));
    this.panel = new Panel(place, "failed-jobs", "Failed jobs of native queues", this.all);
    this.note = element("p", { class: "hint refusal" });
    this.result = element("p", { class: "result", role: "status" });
    this.back = button("Previous", () => this.turnTo(this.starts.slice(0, -1)), { hidden: true });
    this.more = button("Next", () => this.turnTo([...this.starts, this.next]), { hidden: true });
    this.panel.state.after(this.note, this.result);
    this.panel.content.after(element("div", { class: "buttons" }, this.back, this.more));
    page.onChange(() => this.drawButtons());
  }

  /* Returns a button that changes jobs. The second click of a double click may hit a button that has moved there. */
  action(label, verb, id = 0) {
    const attributes = { class: verb === "discard" ? "action danger" : "action", "aria-label": id ? `${label} job ${id}` : null };
    return button(label, ({ detail }) => detail > 1 || this.change(verb, id), attributes);
  }

  /* Takes the current queues, sorted by failed jobs. Once a queue was shown, only the viewer selects another one.
     Otherwise a click could hit a queue that has just replaced it. */
  take(queues) {
    this.queues = queues;
    this.queue = this.keepsQueue ? this.find(this.queue.prefix) ?? this.queue : queues.find((queue) => queue.failed) ?? null;
  }

  find(prefix) {
    return this.queues.find((queue) => equal(fromJson(queue.prefix), fromJson(prefix)));
  }

  select(prefix) {
    this.queue = this.find(prefix) ?? this.queue;
    write(this.result, "");
    this.panel.heading.scrollIntoView({ block: "nearest" });
    this.turnTo([0]);
  }

  turnTo(starts) {
    this.starts = starts;
    this.isOutdated = true;
    this.drawButtons();
    this.load();
  }

  /* Shows the page after the last ID in `starts`; the earlier IDs are for "Previous". Returns whether it was loaded. */
  async load() {
    const { queue, starts } = this;
    const round = ++this.round;
    this.keepsQueue = queue !== null;
    try {
      const query = queue && { prefix: fromJson(queue.prefix), after: starts.at(-1) };
      const found = queue ? await ask(this.page.access, "GET", "browser/failed-jobs", { query }) : { jobs: [], next: null };
      if (round !== this.round) return true;
      if (!found.jobs.length && starts.length > 1) this.turnTo(starts.slice(0, -1));
      else this.draw(queue, found);
      return true;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      if (round !== this.round) return false;
      this.draw(null, { jobs: [], next: null });
      this.panel.say(`Not known: ${error.message}.`, true);
      this.panel.show();
      return false;
    }
  }

  draw(queue, { jobs, next }) {
    Object.assign(this, { shownQueue: queue, next, isOutdated: false });
    this.all.hidden = !jobs.length;
    const isWhole = next === null && this.starts.length === 1;
    this.panel.say(jobs.length ? `${counted(isWhole ? jobs.length : queue.failed, "job")} in the queue ${queueText(queue)}.` : "");
    const list = jobs.length ? element("ol", { "data-queue": escaped(fromJson(queue.prefix)) }, ...jobs.map((job) => this.row(job))) : this.otherQueues(queue);
    this.drawButtons(list);
    this.panel.show(list);
    this.back.disabled = this.starts.length === 1;
    this.more.disabled = next === null;
    this.back.hidden = this.more.hidden = this.back.disabled && this.more.disabled;
  }

  /* Returns what is shown instead of jobs: the way to the queues that have some. */
  otherQueues(shown) {
    const others = this.queues.filter((queue) => queue.failed && queue !== shown).slice(0, OTHERS_SHOWN);
    if (!shown || !others.length) return nothing("No native queue has failed jobs.");
    const choices = others.map((queue) => button(`Show ${counted(queue.failed, "job")} of ${queueText(queue)}`, () => this.select(queue.prefix)));
    return element("div", {}, nothing(`The queue ${queueText(shown)} has no failed jobs.`), element("div", { class: "buttons" }, ...choices));
  }

  row({ id, value, attempts, error }) {
    const shown = fromJson(value.text);
    const rest = shown.length < value.size ? element("span", { class: "hint" }, ` … ${bytes(value.size)} in all`) : null;
    return element("li", {},
      element("div", { class: "buttons" },
        element("b", {}, `ID ${id}`),
        element("span", { class: "hint" }, attempts === null ? "attempts unknown" : counted(attempts, "attempt")),
        this.action("Retry", "retry", id), this.action("Discard", "discard", id)),
      element("p", { class: "value mono" }, readableValue(shown), rest),
      element("p", { class: error === null ? "hint" : "error" }, errorText(error) ?? (attempts === null ? "No error was recorded." : "No exception: its workers have ended, or have released it.")));
  }

  drawButtons(list = this.panel.content) {
    const refusal = this.page.refusal();
    write(this.note, this.all.hidden ? "" : refusal);
    for (const part of [this.all, list]) for (const action of part.querySelectorAll(".action")) action.disabled = this.isBusy || this.isOutdated || Boolean(refusal);
  }

  /* Retries or discards a job of the queue that is shown; without an ID, all jobs that have failed so far. */
  async change(verb, id = 0) {
    const queue = this.shownQueue;
    const prefix = fromJson(queue.prefix);
    const say = (text, tone) => set(write(this.result, text), { class: `result ${tone}` });
    let done = 0;
    const summary = () => `${DONE[verb]} ${counted(done, "job")} of ${queueText(queue)}`;
    this.isBusy = true;
    this.drawButtons();
    try {
      let ids = id ? [id] : await this.failedIds(prefix);
      if (verb === "discard" && ids.length && !(await this.confirm(queue, id, ids.length))) return;
      while (ids.length) {
        const sent = ids.slice(0, CHANGED_AT_ONCE);
        const part = await ask(this.page.access, "POST", `browser/${verb}-jobs`, { query: { prefix, ids: sent.join(",") } });
        done += part.jobs;
        ids = ids.filter((other) => other > (part.next ?? sent.at(-1)));
        say(`${summary()} so far…`, "");
      }
      if (id && !done) say(`Job ${id} is no longer among the failed jobs.`, "warn");
      else say(`${summary()}.`, "good");
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      say(`${summary()}, and then: ${error.messageAfter(done)}.${error.isUnknown || !id ? " Other jobs may have been changed too." : ""}`, "bad");
    } finally {
      Object.assign(this, { isBusy: false, isOutdated: true, round: this.round + 1 });
      this.onChanged();
    }
  }

  async failedIds(prefix) {
    const ids = [];
    for (let after = 0; after !== null;) {
      const part = await ask(this.page.access, "GET", "browser/failed-jobs", { query: { prefix, after, ids_only: true } });
      ids.push(...part.ids);
      after = part.next;
    }
    return ids;
  }

  async confirm(queue, id, total) {
    const which = `${id ? `Job ${id}` : counted(total, "failed job")} of ${queueText(queue)} will be deleted`;
    const question = { title: id ? "Discard this job?" : "Discard all failed jobs?", text: `${which}. This can't be undone.`, action: "Discard" };
    return (await this.page.confirm(question)) && !this.page.refusal();
  }
}
