/* Shows the elements of a collection page by page, as text. */

import { fromJson, readableValue, startsWith } from "./bytes.js";
import { element, write } from "./dom.js";
import { bytes, count } from "./format.js";
import { ask } from "./requests.js";
import { Invalid } from "./value_views.js";
import { button, counted, table } from "./widgets.js";

const TYPES = {
  list: { name: "list", noun: "element", headings: ["Index", "Element"] },
  hash: { name: "hash", noun: "field", headings: ["Field", "Value"] },
  set: { name: "set", noun: "member", headings: ["Member"] },
  zset: { name: "sorted set", noun: "member", headings: ["Member", "Score"] },
  stream: { name: "stream", noun: "element", headings: ["ID", "Fields"] },
};

const PREVIEW_CHARACTERS = 80;
const NARROW = { Index: "index", Field: "third", ID: "third", Score: "third" }; // the classes of columns

/* Returns the type and the length of a collection in words. */
export const describeCollection = ({ type, length }) => `${TYPES[type].name}, ${counted(length, TYPES[type].noun)}`;

export class CollectionView {
  /* `guard` runs an action, and shows why it has failed. */
  constructor(access, guard) {
    this.access = access;
    this.guard = guard;
    this.round = 0;
    this.list = element("div", { class: "rows scroll", tabindex: 0, role: "region", "aria-label": "Elements" });
    this.range = element("span", { class: "hint total" });
    this.back = button("Previous", () => guard(() => this.turnTo(this.starts.slice(0, -1))));
    this.more = button("Next", () => guard(() => this.turnTo([...this.starts, this.end])));
    this.element = element("div", { class: "elements" }, this.list, element("div", { class: "buttons" }, this.range, this.back, this.more));
  }

  /* Shows the first page of a key. */
  async open(key) {
    this.key = key;
    this.list.replaceChildren();
    write(this.range, "Loading…");
    this.back.hidden = this.more.hidden = true;
    await this.turnTo([0]);
  }

  /* Shows the page at the last offset in `starts`. The earlier offsets are for "Previous". */
  async turnTo(starts) {
    const round = ++this.round;
    const offset = starts.at(-1);
    const { type, length, rows } = await ask(this.access, "GET", "browser/elements", { query: { key: this.key, offset } });
    if (round !== this.round) return;
    this.starts = starts;
    this.end = offset + rows.length;
    const lines = rows.map((cells, n) =>
      element("tr", {}, ...(type === "list" ? [element("td", {}, count(offset + n))] : []), ...cells.map((cell, column) => this.makeCell(cell, offset + n, column))));
    this.list.replaceChildren(...(rows.length ? [table(element("tbody", {}, ...lines), ...TYPES[type].headings.map((text) => [text, NARROW[text]]))] : []));
    this.list.scrollTop = 0;
    const nothing = type ? `No ${offset ? "more " : ""}elements` : "The key no longer exists";
    write(this.range, rows.length ? `${count(offset + 1)} to ${count(this.end)} of ${count(length)}` : nothing);
    this.back.disabled = starts.length === 1;
    this.more.disabled = this.end >= length;
    this.back.hidden = this.more.hidden = this.back.disabled && this.more.disabled;
  }

  /* A long element shows only its beginning until it is expanded, so that it does not fill the pane. */
  makeCell({ text, size }, offset, column) {
    let received = fromJson(text);
    const characters = [...readableValue(received)];
    if (characters.length <= PREVIEW_CHARACTERS) return element("td", {}, characters.join(""));
    const [content, rest] = [element("span"), element("span", { class: "hint" })];
    const toggle = button("", () => this.guard(async () => {
      if (received.length < size) received = await this.readWhole(received, size, offset, column);
      draw(toggle.getAttribute("aria-expanded") === "false");
    }), { class: "quiet" });
    function draw(isExpanded) {
      write(content, isExpanded ? readableValue(received) : characters.slice(0, PREVIEW_CHARACTERS).join(""));
      write(rest, isExpanded ? " " : ` … ${bytes(size)} in all `);
      write(toggle, isExpanded ? "Less" : "More").setAttribute("aria-expanded", isExpanded);
    }
    draw(false);
    return element("td", {}, content, rest, toggle);
  }

  /* Returns all bytes of a cell. Meanwhile, another element may have moved to its offset. */
  async readWhole(beginning, size, offset, column) {
    const { rows } = await ask(this.access, "GET", "browser/elements", { query: { key: this.key, offset, whole: true } });
    const whole = fromJson(rows[0]?.[column]?.text ?? "");
    if (whole.length !== size || !startsWith(whole, beginning)) throw new Invalid("This element has changed or moved. Reload shows the present elements.");
    return whole;
  }
}
