/* Lists keys as folders, searches them and deletes folders. Keys and values are only shown as text. */

import { decode, escaped, fromJson, NOTHING, startsWith, unescaped } from "./bytes.js";
import { describeCollection } from "./collection_view.js";
import { element, set, write } from "./dom.js";
import { count } from "./format.js";
import { KeyEditor } from "./key_editor.js";
import { KeyTable } from "./key_table.js";
import { ask, Failure, Poll } from "./requests.js";
import { button, counted, pathButtons, SEPARATORS } from "./widgets.js";

const ROWS = 100; // a page of a search is full with this many
const TYPING_MS = 200;
const CHANGES = 30;
const PREVIEW = 80;
const NAMES = 8; // of each kind, in the question before a folder is deleted
const KEPT_KINDS = [["queue", "Queues"], ["lock", "Held locks"], ["other", "Other bound or pinned keys"]];

export class DataBrowser {
  constructor(place, page) {
    this.page = page;
    this.table = new KeyTable(page.access, (row) => (row.isFolder ? this.enter(row.name) : this.editor.open(row.name)));
    this.editor = new KeyEditor(page, () => this.poll.now());
    this.poll = new Poll((isCurrent) => this.refresh(isCurrent), () => page.tab === "data" && !page.isRecording);
    this.isDeleting = false;
    this.build(place);
    this.enter(NOTHING);
    page.onChange(() => this.onPageChange());
    page.onEvents((events) => this.onEvents(events));
  }

  build(place) {
    this.path = element("nav", { class: "path mono", "aria-label": "Folder" });
    this.search = element("input", { type: "search", "aria-label": "Search keys", placeholder: "Search this folder; * is any text", maxlength: 64, spellcheck: "false" });
    this.search.addEventListener("input", () => {
      clearTimeout(this.typing);
      this.typing = setTimeout(() => this.turnTo([NOTHING]), TYPING_MS);
    });
    this.watch = element("input", { type: "checkbox", role: "switch" });
    this.watch.addEventListener("change", () => this.startWatch());
    this.creator = button("New key", () => this.editor.create(this.prefix), { class: "primary" });
    this.remover = button("Delete folder", () => this.deleteFolder(), { class: "danger" });
    this.back = button("Previous", () => this.turnTo(this.starts.slice(0, -1)));
    this.more = button("Next", () => this.turnTo([...this.starts, this.next]));
    this.total = element("span", { class: "hint total" });
    this.empty = element("p", { class: "empty" });
    this.note = element("p", { class: "hint refusal" });
    this.result = element("p", { class: "result", role: "status" });
    this.changes = element("ol", { class: "changes mono", "aria-label": "Changes, latest first", hidden: true });
    this.list = element("div", { class: "keys scroll" }, this.table.element, this.empty);
    this.content = element("div", { class: "columns" },
      element("div", { class: "listing" },
        element("div", { class: "buttons" }, this.search, this.creator, this.remover),
        this.list,
        element("div", { class: "buttons" }, this.total, element("label", { class: "switch" }, this.watch, "Watch changes"), this.back, this.more),
        this.result, this.changes),
      this.editor.element);
    place.append(element("div", { class: "heading" }, this.path, this.note), this.content);
  }

  onPageChange() {
    const { page } = this;
    const shown = `${page.tab === "data"} ${page.access.token}`;
    if (this.shown !== undefined && shown !== this.shown) {
      this.poll.now();
      this.startWatch();
    }
    this.shown = shown;
    this.content.hidden = this.path.hidden = page.isRecording;
    write(this.note, page.isRecording ? "A recording has no keys." : page.refusal());
    this.drawButtons();
  }

  drawButtons() {
    const refusal = this.page.refusal();
    set(this.creator, { disabled: Boolean(refusal) });
    set(this.remover, { disabled: Boolean(refusal) || this.isDeleting || !this.count, hidden: !this.prefix.length || Boolean(this.search.value) });
    this.back.disabled = this.starts.length === 1;
    this.more.disabled = !this.next;
    this.back.hidden = this.more.hidden = this.back.disabled && this.more.disabled;
  }

  /* Shows a folder. */
  enter(prefix) {
    this.prefix = prefix;
    this.search.value = "";
    this.path.replaceChildren(...pathButtons(prefix, (start) => this.enter(start)));
    this.startWatch();
    this.turnTo([NOTHING]);
  }

  /* Shows the page behind the last of `starts`; the others lead back. */
  turnTo(starts) {
    this.starts = starts;
    this.next = this.count = null;
    this.table.clear();
    this.list.scrollTop = 0;
    this.showEmpty("Loading…");
    write(this.result, "");
    write(this.total, "");
    this.drawButtons();
    this.poll.now();
  }

  showEmpty(text) {
    write(this.empty, text).hidden = !text;
  }

  async refresh(isCurrent) {
    try {
      const search = unescaped(this.search.value);
      const [found] = await Promise.all([this.fetchPage(search, isCurrent), this.editor.check()]);
      if (!isCurrent()) return true;
      this.count = found.count;
      this.next = found.next && fromJson(found.next);
      this.table.show(found.entries, search.length ? 0 : this.prefix.length);
      this.table.choose(this.editor.key);
      this.showEmpty(found.entries.length ? "" : `There are no ${search.length ? "such keys" : "keys here"}.`);
      const parts = [search.length && `${count(found.entries.length)}${this.next ? " and more" : ""} of`, counted(found.count, "key")];
      const pageNumber = this.next || this.starts.length > 1 ? `, page ${this.starts.length}` : "";
      set(write(this.total, parts.filter(Boolean).join(" ") + pageNumber), { class: "hint total" });
      this.drawButtons();
      if (this.page.tab === "data") await this.table.measure(isCurrent);
      return true;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      if (!isCurrent()) return false;
      this.showEmpty("");
      set(write(this.total, `The keys can't be read: ${error.message}.`), { class: "total result bad" });
      return false;
    }
  }

  /* Returns one page. A search needs a request for every 20,000 keys. */
  async fetchPage(search, isCurrent) {
    const entries = [];
    for (let after = this.starts.at(-1); ;) {
      const found = await ask(this.page.access, "GET", "browser/folder", { query: { prefix: this.prefix, after, search } });
      entries.push(...found.entries);
      if (found.next === null || entries.length >= ROWS || !isCurrent()) return { ...found, entries };
      after = fromJson(found.next);
      if (this.count === null) {
        this.table.show(entries, 0);
        this.showEmpty(`Searching ${counted(found.count, "key")}…`);
      }
    }
  }

  async deleteFolder() {
    const { prefix, count: expected } = this;
    const say = (words, kind) => set(write(this.result, words), { class: `result ${kind}` });
    let deleted = 0;
    this.isDeleting = true;
    this.drawButtons();
    try {
      const { kept, isWhole } = await this.findKept(prefix, (done) => say(`Looking for queues and locks: ${count(done)} of ${counted(expected, "key")}…`, ""));
      say("", "");
      const choice = await this.confirmDeletion(prefix, expected, kept);
      if (!choice || this.page.refusal()) return;
      // Another client may write faster than this deletes.
      let more = !(choice.keep && isWhole);
      while (more && deleted <= 2 * expected) {
        say(`Deleting: ${count(deleted)} of ${counted(expected, "key")}…`, "");
        const part = await ask(this.page.access, "DELETE", "browser/folder", { query: { prefix, keep: choice.keep } });
        deleted += part.deleted;
        more = part.more;
      }
      const stays = choice.keep && kept.length > 0;
      if (!more && !stays && this.editor.key && startsWith(this.editor.key, prefix)) this.editor.show(null, null);
      if (!more && !stays && this.prefix === prefix) this.enter(prefix.subarray(0, prefix.subarray(0, -1).findLastIndex((byte) => SEPARATORS.includes(byte)) + 1));
      say(`Deleted ${counted(deleted, "key")} of ${escaped(prefix)}${more ? ", but other clients have written more" : ""}.${stays ? ` Its queues, locks and jobs were kept.` : ""}`, "good");
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      say(`Stopped after ${error.isUnknown ? "at least " : ""}${counted(deleted, "key")}: ${error.messageAfter(deleted)}.`, "bad");
    } finally {
      this.isDeleting = false;
      this.drawButtons();
      this.poll.now();
    }
  }

  /* Returns a line for each kind of keys that a deletion keeps, and whether that is the whole folder. */
  async findKept(prefix, onProgress) {
    const names = {};
    let found = { next: "" };
    for (let done = 0; found.next !== null; done += found.count) {
      onProgress(done);
      found = await ask(this.page.access, "GET", "browser/kept-keys", { query: { prefix, after: fromJson(found.next) } });
      for (const [kind, name] of found.names) (names[kind] ??= new Set()).add(escaped(fromJson(name)).slice(0, PREVIEW));
    }
    const list = (kind) => [...names[kind]].slice(0, NAMES).join(", ") + (names[kind].size > NAMES ? ` and ${count(names[kind].size - NAMES)} more` : "");
    const isWhole = found.enclosing_database in names;
    const databases = isWhole ? [found.enclosing_database] : found.job_databases;
    const kept = [
      ...KEPT_KINDS.filter(([kind]) => names[kind]).map(([kind, title]) => `${title}: ${list(kind)}`),
      ...databases.map((number) => `Its keys in Redis database ${number}, which holds jobs${names[number] ? `. Queues: ${list(number)}` : ""}`),
    ];
    return { kept, isWhole };
  }

  /* Resolves to whether queues and locks stay, or to null if the viewer cancels. */
  async confirmDeletion(prefix, expected, kept) {
    const all = element("input", { type: "checkbox" });
    const text = `The folder ${escaped(prefix)} has ${counted(expected, "key")} at present. Deleting also removes any that clients add meanwhile, and can't be undone.${kept.length ? " These are kept:" : ""}`;
    const details = [element("ul", {}, ...kept.map((line) => element("li", {}, line))), element("label", {}, all, "Delete these too, with their jobs and locks")];
    return (await this.page.confirm({ title: "Delete this folder?", text, action: "Delete", details: kept.length ? details : [] })) ? { keep: !all.checked } : null;
  }

  startWatch() {
    this.changes.hidden = !this.watch.checked;
    this.changes.replaceChildren();
    const prefix = this.watch.checked && this.page.tab === "data" ? decode(this.prefix) ?? "" : null;
    if (prefix !== (this.watched ?? null)) this.page.watch(prefix);
    this.watched = prefix;
  }

  /* Shows changes that the gateway has sent. */
  onEvents(events) {
    const changes = events.filter((event) => event.kind === "change" && startsWith(fromJson(event.change.key), this.prefix));
    for (const { change } of changes.slice(-CHANGES)) this.changes.prepend(element("li", {}, describeChange(change)));
    while (this.changes.children.length > CHANGES) this.changes.lastChild.remove();
  }
}

function describeChange({ kind, key, value, rev, type, length }) {
  const preview = typeof value === "string" ? value.slice(0, PREVIEW) + (value.length > PREVIEW ? "…" : "") : "(binary)";
  const words = { set: type ? `changed: ${describeCollection({ type, length })}` : `= ${preview}`, delete: "deleted", expire: "expired", evict: "evicted" };
  return `${escaped(fromJson(key))} ${words[kind] ?? kind} (revision ${rev})`;
}
