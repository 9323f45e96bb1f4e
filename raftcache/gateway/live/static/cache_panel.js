/* What the lists of the tabs Cache and Queues have in common. Keys are only shown as text. */

import { escaped, fromJson, withoutControls } from "./bytes.js";
import { element, set, write } from "./dom.js";
import { UNKNOWN } from "./format.js";
import { ask, Failure } from "./requests.js";
import { table } from "./widgets.js";

/* A panel with a heading, a line about the state of its content, and the content. */
export class Panel {
  constructor(place, id, title, ...controls) {
    this.state = element("p", { class: "hint state" });
    this.content = element("div", { class: "content" });
    this.heading = element("div", { class: "heading" }, element("h2", {}, title), ...controls);
    place.append(element("div", { id, class: "panel" }, this.heading, this.state, this.content));
  }

  say(text, isBad = false) {
    set(write(this.state, text), { class: `hint state${isBad ? " bad" : ""}` });
  }

  /* Replaces the content only if it differs, so that selected text stays selected. Parts stay scrolled. */
  show(...parts) {
    const content = element("div", { class: "content" }, ...parts);
    if (content.isEqualNode(this.content)) return;
    const tops = [...this.content.children].map((part) => part.scrollTop);
    this.content.replaceWith(content);
    for (const [n, part] of [...content.children].entries()) part.scrollTop = tops[n] ?? 0;
    this.content = content;
  }
}

/* Asks for a topic, and shows it. `describe` returns a sentence and the content. Returns whether that has succeeded. */
export async function load(page, panel, topic, describe, isCurrent = () => true) {
  try {
    const report = await ask(page.access, "GET", `browser/${topic}`);
    if (!isCurrent()) return true;
    const [text, ...content] = describe(report);
    const sentence = `${text} ${asOf(page.recording)}`.trim();
    const unknown = Object.entries(report.unknown ?? {}).map(([node, why]) => `${node} ${why}`);
    panel.say(unknown.length ? `${sentence} This is incomplete: ${unknown.join("; ")}.` : sentence);
    panel.show(...content);
    return true;
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    if (!isCurrent()) return false;
    panel.say(`Not known: ${error.message}.`, true);
    panel.show();
    return false;
  }
}

export const keyText = (key) => (key === null ? UNKNOWN : escaped(fromJson(key)));
export const errorText = (error) => (error === null ? null : withoutControls(error));
export const queueText = ({ name, namespace }) => keyText(name) + (namespace ? ` in ${keyText(namespace)}` : "");
export const keyOrQueue = ({ key, queue }) => (queue ? `queue ${queueText(queue)} (all its keys)` : keyText(key));
export const asOf = (recording) => (recording.last_ms === null ? "" : `As of ${recording.clock(recording.last_ms, 0)}.`);
export const nothing = (text) => element("p", { class: "empty" }, text);

/* Returns a table. Each heading is a text and a class, which the cells below it get too. A cell may be too
   narrow, so its title has all of its text. */
export function grid(headings, rows) {
  const row = (cells) => element("tr", {}, ...cells.map((cell, n) => element("td", { class: headings[n][1], title: cell.textContent ?? cell }, cell)));
  return table(element("tbody", {}, ...rows.map(row)), ...headings);
}

/* Returns a label above a bar, whose length is the share of `part` in `all`. */
export function bar(label, part, all) {
  const made = element("div", { class: "bar" }, label);
  made.style.setProperty("--share", `${all ? Math.min(100, (100 * part) / all) : 0}%`);
  return made;
}
