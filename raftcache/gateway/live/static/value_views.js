/* The views of a value: text, JSON and hex. Each shows bytes, and returns them with the edits. */

import { decode, encode, hex, join } from "./bytes.js";
import { element, write } from "./dom.js";
import { editedJson, editedText, jsonError, shownJson, shownText } from "./edits.js";
import { count } from "./format.js";

export const EDITED_BYTES_MAX = 2 * 1024 * 1024; // in base64, it fits into a transaction
const FORMATTED_BYTES_MAX = 64 * 1024; // longer values are formatted only on request
const LINE_BYTES = 16;
const PART_BYTES = 4096;

/* Input that can't be saved. */
export class Invalid extends Error {}

const textArea = () => element("textarea", { "aria-label": "Value", spellcheck: "false", autocomplete: "off", class: "mono" });

class TextView {
  constructor() {
    this.element = this.area = textArea();
    this.format = shownText;
  }

  /* Returns why these bytes can't be shown; empty if they can. */
  obstacle(bytes) {
    if (bytes.length > EDITED_BYTES_MAX) return "The value is too long for this view.";
    return decode(bytes) === null ? "The value is not UTF-8 text." : "";
  }

  show(bytes) {
    this.bytes = bytes;
    this.area.value = this.shown = this.format(decode(bytes));
  }

  read() {
    return this.area.value === this.shown ? this.bytes : encode(this.merge(decode(this.bytes), this.area.value));
  }

  merge(original, edited) {
    return editedText(original, edited);
  }
}

class JsonView extends TextView {
  constructor() {
    super();
    this.format = shownJson;
  }

  obstacle(bytes) {
    return super.obstacle(bytes) || (jsonError(decode(bytes)) && "The value is not JSON.");
  }

  merge(original, edited) {
    const error = jsonError(edited);
    if (error) throw new Invalid(`This is not JSON: ${error}.`);
    return editedJson(original, edited);
  }
}

/* Shows one part of the value at a time. `guard` runs an action, and reports invalid input. */
class HexView {
  constructor(guard) {
    this.area = textArea();
    this.area.wrap = "off";
    this.area.addEventListener("input", () => this.drawMargins());
    [this.offsets, this.letters] = [0, 1].map(() => element("pre", { class: "mono", "aria-hidden": "true" }));
    this.position = element("span", { class: "hint" });
    [this.back, this.next] = [["Previous part", -1], ["Next part", 1]].map(([label, direction]) => {
      const button = element("button", { type: "button", class: "quiet" }, label);
      button.addEventListener("click", () => guard(() => this.show(this.read(), this.start + direction * PART_BYTES)));
      return button;
    });
    this.pager = element("div", { class: "buttons" }, this.position, this.back, this.next);
    this.element = element("div", { class: "hex" }, element("div", { class: "dump" }, this.offsets, this.area, this.letters), this.pager);
  }

  obstacle() {
    return "";
  }

  show(bytes, start = 0) {
    this.bytes = bytes;
    this.start = start;
    const part = bytes.subarray(start, start + PART_BYTES);
    const lines = Array.from({ length: Math.ceil(part.length / LINE_BYTES) }, (_, n) => part.subarray(n * LINE_BYTES, (n + 1) * LINE_BYTES));
    this.area.value = this.shown = lines.map((line) => Array.from(line, hex).join(" ")).join("\n");
    this.pager.hidden = start === 0 && bytes.length <= PART_BYTES;
    this.back.disabled = start === 0;
    this.next.disabled = start + PART_BYTES >= bytes.length;
    write(this.position, `Bytes ${count(start)} to ${count(start + part.length - 1)}`);
    this.drawMargins();
  }

  drawMargins() {
    const lines = this.area.value.split("\n").map(pairs);
    let offset = this.start;
    this.area.rows = lines.length;
    write(this.offsets, lines.map((line) => ((offset += line.length) - line.length).toString(16).padStart(6, "0")).join("\n"));
    write(this.letters, lines.map((line) => line.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : "·")).join("")).join("\n"));
  }

  read() {
    const text = this.area.value;
    if (text === this.shown) return this.bytes;
    if (text.replace(/[0-9a-f]{2}|\s/gi, "")) throw new Invalid("Write each byte as two hexadecimal digits, such as 0a.");
    return join(this.bytes.subarray(0, this.start), pairs(text), this.bytes.subarray(this.start + PART_BYTES));
  }
}

const pairs = (text) => (text.match(/[0-9a-f]{2}/gi) ?? []).map((pair) => parseInt(pair, 16));

export function makeViews(guard) {
  return { Text: new TextView(), JSON: new JsonView(), Hex: new HexView(guard) };
}

/* Returns the name of the view that suits a value. */
export function bestView(bytes) {
  const text = bytes.length > EDITED_BYTES_MAX ? null : decode(bytes);
  if (text === null || /[\0-\x08\x0e-\x1a]/.test(text)) return "Hex";
  return bytes.length <= FORMATTED_BYTES_MAX && /^\s*[{[]/.test(text) && !jsonError(text) ? "JSON" : "Text";
}
