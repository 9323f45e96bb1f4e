/* The table of folders and keys. Rows are updated in place, so that focus and clicks are not lost. */

import { equal, escaped, fromJson } from "./bytes.js";
import { describeCollection } from "./collection_view.js";
import { element, set, write } from "./dom.js";
import { bytes, count } from "./format.js";
import { describeLifetime } from "./lifetime.js";
import { ask } from "./requests.js";
import { button, table } from "./widgets.js";

const FOLDER_REQUESTS = 8; // each reads up to 2 MiB or 20,000 keys
const LIST_BYTES = 128 * 1024 * 1024; // of all folders, without a click

export class KeyTable {
  /* `onOpen` takes a row. */
  constructor(access, onOpen) {
    this.access = access;
    this.onOpen = onOpen;
    this.rows = new Map();
    this.measured = 0;
    this.body = element("tbody");
    this.element = table(this.body, ["Name"], ["Keys", "number"], ["Value memory", "number memory"], ["Expires", "expires"]);
    this.element.tHead.rows[0].cells[2].title = "The memory of the values, without their keys. For a collection, it includes the structure that holds the elements.";
  }

  clear() {
    this.measured = 0;
    this.rows = new Map();
    this.body.replaceChildren();
  }

  /* Shows entries. Their names are shortened by the first `skipped` bytes. */
  show(entries, skipped) {
    const known = this.rows;
    this.rows = new Map(entries.map((entry) => {
      const id = JSON.stringify(entry.name);
      return [id, this.update(known.get(id) ?? this.makeRow(entry, skipped), entry)];
    }));
    for (const [id, row] of known) if (!this.rows.has(id)) row.element.remove();
    [...this.rows.values()].forEach((row, n) => {
      if (this.body.children[n] !== row.element) this.body.insertBefore(row.element, this.body.children[n] ?? null);
    });
  }

  makeRow(entry, skipped) {
    const name = fromJson(entry.name);
    const row = { name, isFolder: entry.count !== undefined };
    const label = escaped(name.length > skipped ? name.subarray(skipped) : name);
    const opener = button(label, () => this.onOpen(row), { class: "quiet mono", title: escaped(name) });
    [row.count, row.size, row.expires] = ["number", "number", "expires"].map((kind) => element("td", { class: kind }));
    row.type = element("span", { class: "hint type" });
    row.element = element("tr", { class: row.isFolder ? "folder" : "key" }, element("td", {}, opener, row.type), row.count, row.size, row.expires);
    return row;
  }

  update(row, entry) {
    const version = entry.count ?? entry.mod_rev;
    if (row.entry && version !== row.version && !row.isFolder) row.element.animate([{ background: "var(--warn-back)" }, {}], 1500);
    if (!row.entry) write(row.size, "…");
    row.isMeasured = entry.size !== undefined || (row.isMeasured && version === row.version);
    Object.assign(row, { entry, version });
    if (entry.size !== undefined) write(row.size, bytes(entry.size));
    write(row.type, entry.type ? describeCollection(entry) : "");
    if (row.isFolder) write(row.count, count(entry.count));
    else write(row.expires, describeLifetime(entry));
    return row;
  }

  /* Marks the row of a key. */
  choose(key) {
    const rows = [...this.rows.values()];
    const chosen = rows.find((row) => key && !row.isFolder && equal(row.name, key));
    for (const row of rows) set(row.element, { "aria-current": row === chosen && "true" });
  }

  /* Adds the sizes that the list did not have, because they take many bytes to read. */
  async measure(isCurrent) {
    for (const row of [...this.rows.values()].sort((a, b) => a.isFolder - b.isFolder)) {
      if (!isCurrent()) return;
      if (row.isMeasured || row.isMeasuring) continue;
      if (row.isFolder) await this.measureFolder(row, this.measured < LIST_BYTES ? FOLDER_REQUESTS : 0);
      else write(row.size, bytes((await ask(this.access, "GET", "browser/key-size", { query: { prefix: row.name } })).size));
      row.isMeasured = true;
    }
  }

  /* Reads a folder with this many requests at most. A click on an incomplete size reads all of it. */
  async measureFolder(row, requests) {
    let size = 0;
    let next = "";
    row.isMeasuring = true;
    try {
      for (let n = 0; n < requests && next !== null && row.element.isConnected; n += 1) {
        const part = await ask(this.access, "GET", "browser/folder-size", { query: { prefix: row.name, after: fromJson(next) } });
        size += part.size;
        next = part.next;
        this.measured += part.size;
        if (requests === Infinity) write(row.size, `${bytes(size)} …`);
      }
    } finally {
      row.isMeasuring = false;
      const all = () => this.measureFolder(row, Infinity).catch(() => {}); // the list reports what is wrong
      const rest = button(size ? `≥ ${bytes(size)}` : "measure", all, { class: "quiet", title: "Read all values to measure the folder" });
      row.size.replaceChildren(next === null ? bytes(size) : rest);
    }
  }
}
