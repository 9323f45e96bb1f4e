/* Shows one key, and saves or deletes it if nobody else has changed it since it was read. */

import { equal, escaped, fromJson, NOTHING, toJson, unescaped } from "./bytes.js";
import { CollectionView, describeCollection } from "./collection_view.js";
import { element, set, write } from "./dom.js";
import { bytes, count } from "./format.js";
import { describeLifetime, parseLifetime } from "./lifetime.js";
import { ask, Failure } from "./requests.js";
import { bestView, EDITED_BYTES_MAX, Invalid, makeViews } from "./value_views.js";
import { button } from "./widgets.js";

const KEY_BYTES_MAX = 2304;
const NEW = { value: NOTHING, mod_rev: 0 };

const changed = (key) => `${escaped(key)} has changed or ended since you opened it. Reload shows its present state.`;

export class KeyEditor {
  /* `onChange` is called when another key is shown, or a key was written. */
  constructor(page, onChange) {
    this.page = page;
    this.onChange = onChange;
    this.key = null; // also null for a new key
    this.record = null; // as it was read
    this.view = null;
    this.isBusy = false;
    this.round = 0;
    this.build();
    page.onChange(() => this.drawButtons());
    window.addEventListener("beforeunload", (event) => this.hasEdits() && event.preventDefault());
  }

  build() {
    const field = (attributes) => element("input", { type: "text", autocomplete: "off", spellcheck: "false", ...attributes });
    const action = (label, run, attributes) => button(label, () => this.guard(run), attributes);
    this.title = element("h3", { class: "mono" });
    this.facts = element("p", { class: "hint facts" });
    this.name = field({ class: "mono", "aria-label": "Key", placeholder: "user/1" });
    this.naming = element("label", {}, "Key (\\n, \\xff and \\\\ stand for a line break, a byte and a backslash)", this.name);
    this.views = makeViews((run) => this.guard(run));
    this.tabs = Object.keys(this.views).map((name) => action(name, () => this.use(name, this.view.read())));
    this.value = element("div", { class: "value" });
    this.elements = new CollectionView(this.page.access, (run) => this.guard(run));
    this.switcher = element("div", { class: "views", role: "group", "aria-label": "View" }, ...this.tabs);
    this.downloader = action("Download", () => this.download());
    this.ttl = field({});
    this.saver = element("button", { class: "primary" }, "Save");
    this.remover = action("Delete", () => this.delete(), { class: "danger" });
    this.existing = [action("Reload", () => this.open(this.key)), this.downloader, this.remover];
    this.form = element("form", { hidden: true }, this.title, this.facts, this.naming,
      this.switcher, this.value,
      element("div", { class: "actions" }, element("label", {}, "Time to live", this.ttl), element("div", { class: "buttons" }, this.saver, ...this.existing)));
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.guard(() => this.save());
    });
    this.placeholder = element("p", { class: "empty" }, "Choose a key to see its value.");
    this.result = element("p", { class: "result", role: "status" });
    this.element = element("div", { class: "editor" }, this.placeholder, this.form, this.result);
  }

  /* Runs an action, and shows why it has failed. */
  async guard(action) {
    try {
      await action();
    } catch (error) {
      if (!(error instanceof Invalid || error instanceof Failure)) throw error;
      this.say(error instanceof Failure ? `Failed: ${error.message}.` : error.message, "bad");
    }
  }

  say(text, kind = "") {
    set(write(this.result, text), { class: `result ${kind}` });
  }

  /* Tells whether the key may be left: it has no edits, or the viewer gives them up. */
  async mayLeave() {
    return !this.hasEdits() || this.page.confirm({ title: "Discard your changes?", text: "They have not been saved.", action: "Discard" });
  }

  hasEdits() {
    if (!this.record) return false;
    try {
      return this.ttl.value !== "" || (!this.record.type && !equal(this.view.read(), this.record.value));
    } catch (error) {
      if (!(error instanceof Invalid)) throw error;
      return true;
    }
  }

  async open(key) {
    if (await this.mayLeave()) await this.guard(() => this.load(key));
  }

  async create(prefix) {
    if (!(await this.mayLeave())) return;
    this.round += 1;
    this.show(null, NEW);
    this.name.value = escaped(prefix);
    this.name.focus();
  }

  /* Reads a key as a range, which neither extends a sliding time to live nor counts as a use. */
  async load(key, viewName) {
    const round = ++this.round;
    const record = (await this.find(key, true)) ?? (await this.findCollection(key));
    if (round !== this.round) return;
    this.show(record ? key : null, record, viewName);
    if (!record) this.say(`${escaped(key)} no longer exists.`, "bad");
    else if (record.type) await this.elements.open(key);
  }

  /* Returns the record of a key, or null. A list with `values` has no collections. */
  async find(key, values) {
    const { keys: [item] } = await ask(this.page.access, "GET", "keys", { query: { prefix: key, limit: 1, values } });
    return item && equal(fromJson(item.key), key) ? { ...item, value: fromJson(item.value ?? "") } : null;
  }

  async findCollection(key) {
    const record = await this.find(key, false);
    if (!record?.type) return null;
    return { ...record, ...(await ask(this.page.access, "GET", "browser/key-size", { query: { prefix: key } })) };
  }

  /* Shows a record; null: none. */
  show(key, record, viewName) {
    this.key = key;
    this.record = record;
    this.form.hidden = !record;
    this.placeholder.hidden = Boolean(record);
    this.say("");
    if (record) {
      write(this.title, key ? escaped(key) : "New key");
      this.naming.hidden = Boolean(key);
      for (const part of [this.facts, ...this.existing]) part.hidden = !key;
      this.switcher.hidden = Boolean(record.type);
      this.downloader.hidden ||= Boolean(record.type);
      this.ttl.value = "";
      this.ttl.placeholder = key ? "unchanged; or 30s, 5m, never" : "never; or 30s, 5m";
      this.drawFacts(record);
      if (record.type) this.value.replaceChildren(this.elements.element);
      else this.use(viewName && !this.views[viewName].obstacle(record.value) ? viewName : bestView(record.value), record.value);
      this.element.scrollIntoView({ block: "nearest" });
    }
    this.onChange();
  }

  use(name, value) {
    const obstacle = this.views[name].obstacle(value);
    if (obstacle) throw new Invalid(obstacle);
    this.viewName = name;
    this.view = this.views[name];
    this.view.show(value);
    this.value.replaceChildren(this.view.element);
    for (const tab of this.tabs) set(tab, { "aria-pressed": String(tab.textContent === name) });
    this.say(this.record.value.length > EDITED_BYTES_MAX ? `Values above ${bytes(EDITED_BYTES_MAX)} can't be edited here.` : "");
    this.drawButtons();
  }

  drawFacts(lifetime) {
    const { value, mod_rev, type } = this.record;
    const size = value.length < 1024 ? bytes(value.length) : `${bytes(value.length)} (${count(value.length)} bytes)`;
    write(this.facts, `${type ? `${describeCollection(this.record)} · ${bytes(this.record.size)} in memory` : size} · revision ${mod_rev} · expires: ${describeLifetime(lifetime)}`);
  }

  /* Looks whether the key that is shown has changed or ended. */
  async check() {
    const { key, record } = this;
    const present = key && await this.find(key, false);
    if (!key || record !== this.record || this.isBusy) return;
    if (!present) this.showEnd(key);
    else if (present.mod_rev === record.mod_rev) this.drawFacts(present);
    else if (!this.result.classList.contains("bad")) this.say("Another client has changed this key. Reload shows its new value.", "warn");
  }

  /* Closes a key that has ended. Edits stay, so that they can be copied. */
  showEnd(key) {
    if (this.hasEdits()) write(this.facts, "Only your unsaved changes are left.");
    else this.show(null, null);
    this.say(`${escaped(key)} no longer exists: it has expired, or was deleted or evicted.`, "warn");
  }

  drawButtons() {
    const refusal = this.page.refusal();
    for (const control of [this.saver, this.remover]) set(control, { disabled: Boolean(refusal) || this.isBusy, title: refusal || null });
    if (this.view) this.view.area.readOnly = Boolean(refusal) || this.isBusy || this.record?.value.length > EDITED_BYTES_MAX;
    this.name.readOnly = this.ttl.readOnly = Boolean(refusal) || this.isBusy;
  }

  async save() {
    const key = this.key ?? unescaped(this.name.value);
    if (key.length < 1 || key.length > KEY_BYTES_MAX) throw new Invalid(`A key has 1 to ${count(KEY_BYTES_MAX)} bytes.`);
    const then = this.operations(toJson(key));
    if (!then.length) {
      this.say("There are no changes to save.");
      return;
    }
    const { round, record } = this;
    if (!(await this.transact(key, record, then))) {
      throw new Invalid(`Not saved: ${record === NEW ? `${escaped(key)} exists already.` : changed(key)}`);
    }
    const saved = `${escaped(key)} is saved`;
    try {
      if (round === this.round) await this.load(key, this.viewName);
      this.say(`${saved}.`, "good");
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      this.say(`${saved}, but can't be read again: ${error.message}.`, "warn");
    }
  }

  /* Returns the operations for what was changed. Both keep a key sliding or bound. */
  operations(key) {
    const value = this.record.type ? NOTHING : this.view.read();
    const ttl_ms = parseLifetime(this.ttl.value);
    if (this.record === NEW) return [{ op: "set", key, value: toJson(value), ttl_ms }];
    return [
      ...(equal(value, this.record.value) ? [] : [{ op: "set", key, value: toJson(value), ttl_ms: "keep" }]),
      ...(ttl_ms === undefined ? [] : [{ op: "expire", key, ttl_ms }]),
    ];
  }

  async delete() {
    const { key, record } = this;
    if (!(await this.page.confirm({ title: "Delete this key?", text: `${escaped(key)} will be deleted. This can't be undone.`, action: "Delete" }))) return;
    if (!(await this.transact(key, record, [{ op: "delete", key: toJson(key) }]))) throw new Invalid(`Not deleted: ${changed(key)}`);
    if (this.key === key) this.show(null, null);
    this.say(`${escaped(key)} is deleted.`, "good");
  }

  /* Runs operations if a key is still as in its record, and returns whether it was. A transaction also takes keys
     that no address can name, such as "..". */
  async transact(key, { mod_rev }, then) {
    const body = { compare: [{ key: toJson(key), field: "mod_rev", cmp: "=", to: mod_rev }], then };
    if (this.page.refusal()) throw new Invalid(this.page.refusal());
    this.say("Waiting for the cluster…");
    this.isBusy = true;
    this.drawButtons();
    try {
      return (await ask(this.page.access, "POST", "txn", { body })).succeeded;
    } catch (error) {
      throw error.status === 0 ? new Invalid("The gateway does not answer. The change may have taken effect: reload the key.") : error;
    } finally {
      this.isBusy = false;
      this.drawButtons();
    }
  }

  /* Downloads the value as it was read. */
  download() {
    const href = URL.createObjectURL(new Blob([this.record.value], { type: "application/octet-stream" }));
    element("a", { href, download: escaped(this.key).replace(/[^\p{L}\p{N}._-]+|^\.+/gu, "_").slice(-100) }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60000);
  }
}
