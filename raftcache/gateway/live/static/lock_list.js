/* Lists locks, semaphores and elections with their holders and waiters. */

import { escaped, fromJson } from "./bytes.js";
import { element, set, write } from "./dom.js";
import { UNKNOWN, count, duration } from "./format.js";
import { ask, Failure, Poll, silenceMs } from "./requests.js";
import { counted, table } from "./widgets.js";

const QUEUES_SHOWN = 200;
const WAITERS_SHOWN = 10;
const SEARCHING = "Searching for locks…";
const IDLE_SHARE = 4;
const NAMESPACE_KEPT_MS = 60000;

export class LockList {
  constructor(place, page) {
    this.page = page;
    this.namespaces = new Map(); // by their readable names
    this.queues = [];
    this.doubt = SEARCHING; // why an empty list does not mean that there are no locks
    const isShown = () => page.tab === "locks" && !page.isRecording;
    this.poll = new Poll((isCurrent) => this.refresh(isCurrent), isShown, IDLE_SHARE, () => silenceMs(page));
    this.filter = element("input", { type: "search", "aria-label": "Search locks", placeholder: "Search names and clients" });
    this.filter.addEventListener("input", () => this.draw());
    this.body = element("tbody");
    this.table = table(this.body, ["Name"], ["Kind", "kind"], ["Holder"], ["Held for", "held"], ["Waiters, in order"]);
    this.empty = element("p", { class: "empty" });
    this.total = element("p", { class: "hint" });
    this.content = element("div", {}, element("div", { class: "scroll" }, this.table), this.empty, this.total);
    this.note = element("p", { class: "empty", hidden: true }, "A recording has no locks.");
    place.append(element("div", { class: "heading" }, element("h2", {}, "Locks, semaphores and elections"), this.filter), this.content, this.note);
    page.onChange(() => {
      const shown = isShown() && `${page.access.token}`;
      if (shown && shown !== this.shown) {
        this.draw(SEARCHING);
        this.poll.now();
      }
      this.shown = shown;
      this.content.hidden = page.isRecording;
      this.note.hidden = !page.isRecording;
    });
  }

  /* Returns whether some may be missing. A namespace is kept for a while, because brief locks seldom last from
     this request to the one that lists them. */
  async findNamespaces() {
    const { namespaces, more } = await ask(this.page.access, "GET", "browser/namespaces");
    const now = performance.now();
    for (const prefix of namespaces.map(fromJson)) this.namespaces.set(escaped(prefix), { prefix, seen_ms: now });
    for (const [name, { seen_ms }] of this.namespaces) if (now - seen_ms > NAMESPACE_KEPT_MS) this.namespaces.delete(name);
    return more;
  }

  async refresh(isCurrent) {
    const queues = [];
    let more = false;
    try {
      more = await this.findNamespaces();
      for (const [namespace, { prefix }] of [...this.namespaces].sort(([a], [b]) => (a < b ? -1 : 1))) {
        const found = await ask(this.page.access, "GET", "browser/locks", { query: { prefix } });
        if (!isCurrent()) return true;
        for (const queue of found.queues) queues.push(readable(queue, namespace));
        more ||= found.more;
      }
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      if (!isCurrent()) return false;
      this.draw("Not known.");
      set(write(this.total, `The locks can't be read, so this list may be outdated: ${error.message}.`), { class: "result bad" });
      return false;
    }
    Object.assign(this, { queues, more });
    this.draw(more ? "No locks were found." : "");
    return true;
  }

  draw(doubt = this.doubt) {
    this.doubt = doubt;
    const wanted = this.filter.value.toLowerCase();
    const found = this.queues.filter(({ namespace, name, contenders }) =>
      [namespace + name, ...contenders.map((contender) => contender.label)].some((text) => text.toLowerCase().includes(wanted)));
    if (found.length > QUEUES_SHOWN) found.sort((a, b) => b.contenders.length - a.contenders.length);
    const shown = found.slice(0, QUEUES_SHOWN);
    const state = JSON.stringify(shown.map((queue) => ({ ...queue, held: "" })));
    if (state !== this.drawn) this.body.replaceChildren(...shown.map(row));
    shown.forEach((queue, n) => write(this.body.rows[n].querySelector(".held"), queue.held));
    this.drawn = state;
    this.table.hidden = !shown.length;
    this.empty.hidden = shown.length > 0;
    write(this.empty, doubt || (wanted ? "There are no such locks." : 'Nobody holds a lock. A program takes one with cache.lock("name").'));
    const notes = [
      shown.length && `${counted(found.length, "name")} in use${shown.length < found.length ? `; the ${count(shown.length)} with the most waiters are shown` : ""}.`,
      this.more && "There are more than can be read at once.",
      shown.some((queue) => queue.held.startsWith("up to")) && "“Up to” includes the time for which the holder may have waited.",
      shown.some((queue) => queue.kind === "semaphore") && "Only the clients of a semaphore know how many places it has, so its next clients may be holders, too.",
    ];
    set(write(this.total, notes.filter(Boolean).join(" ")), { class: "hint" });
  }
}

function readable({ kind, name, contenders, asked_ms, held_ms }, namespace) {
  const named = contenders.map((contender) => ({ ...contender, label: escaped(fromJson(contender.label)) || "(no name)" }));
  const held = held_ms !== null ? duration(held_ms) : asked_ms !== null ? `up to ${duration(asked_ms)}` : UNKNOWN;
  return { kind, namespace, name: escaped(fromJson(name)), contenders: named, held };
}

function row({ kind, namespace, name, contenders: [holder, ...waiters] }) {
  const badge = (contender, style) => element("span", { class: `badge mono ${style}`, title: `session ${contender.session}, asked at revision ${contender.create_rev}` }, contender.label);
  const rest = waiters.length - WAITERS_SHOWN;
  const queue = element("ol", {}, ...waiters.slice(0, WAITERS_SHOWN).map((waiter) => element("li", {}, badge(waiter, ""))));
  const remarks = [rest > 0 && `and ${count(rest)} more`, !waiters.length && "none", kind === "semaphore" && waiters.length > 0 && "holding or waiting"];
  return element("tr", {},
    element("td", { class: "mono" }, element("span", { class: "hint" }, namespace), name),
    element("td", { class: "kind" }, kind),
    element("td", { class: "holder" }, badge(holder, "good"), element("span", { class: "hint" }, ` fence ${holder.create_rev}`)),
    element("td", { class: "held" }),
    element("td", { class: "waiters" }, queue, element("span", { class: "hint" }, remarks.filter(Boolean).join("; "))));
}
