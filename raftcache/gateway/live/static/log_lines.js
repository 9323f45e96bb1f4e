/* The logs of all nodes, in the order of their times. */

import { element, reconcile, write } from "./dom.js";
import { latestAndWorst } from "./shorten.js";

const SHOWN = 300;
const TONES = { WARNING: "warn", ERROR: "bad", CRITICAL: "bad" };
const LINE = /^(?:(DEBUG|INFO|WARNING|ERROR|CRITICAL) )?(?:\S+#\d+@(\d+) )?(.*)$/s;
const WORDS = new Map([["True", "yes"], ["False", "no"], ["None", "none"]]);
const ELSEWHERE = "The nodes run on other hosts, and their logs stay there. Read them on each host, for example with journalctl.";

const severityOf = ({ line }) => Object.keys(TONES).findIndex((level) => line.startsWith(level)) + 1;

export class LogLines {
  constructor(place, page) {
    this.page = page;
    this.texts = new WeakMap();
    this.filter = element("input", { type: "search", placeholder: "Filter, such as n1 or vote", "aria-label": "Filter the logs" });
    this.isRaw = element("input", { type: "checkbox", role: "switch" });
    this.body = element("tbody");
    this.empty = element("p", { class: "empty" });
    const titles = ["Time", "Node", "Level", "Term", "Message"].map((title) => element("th", { scope: "col" }, title));
    this.list = element("div", { class: "lines scroll", tabindex: 0, role: "group", "aria-label": "Log lines" },
      element("table", {}, element("thead", {}, element("tr", {}, ...titles)), this.body), this.empty);
    place.append(element("div", { class: "buttons" }, this.filter, element("label", { class: "switch" }, this.isRaw, "As in the files")), this.list);
    this.filter.addEventListener("input", () => page.changed());
    this.isRaw.addEventListener("change", () => {
      reconcile(this.body, new Map());
      page.changed();
    });
  }

  draw(t) {
    const { recording } = this.page;
    const words = this.filter.value.toLowerCase().split(/\s+/).filter(Boolean);
    const matches = (event) => event.t_ms <= t && words.every((word) => this.textOf(event).includes(word));
    const found = latestAndWorst(recording.logs.filter(matches), SHOWN, severityOf);
    const isAtEnd = this.list.scrollTop + this.list.clientHeight > this.list.scrollHeight - 40;
    reconcile(this.body, new Map(found.map((event) => [event, event])), (event) => this.row(event), (row, event) => {
      write(row.cells[0].firstChild, recording.clock(event.t_ms));
    });
    this.empty.hidden = found.length > 0;
    write(this.empty, recording.members.at(-1)?.has_logs === false ? ELSEWHERE : words.length ? "No line contains this." : "No lines yet.");
    if (isAtEnd) this.list.scrollTop = this.list.scrollHeight;
  }

  /* Returns what the filter searches: the line as it is shown, and as it is in its file. */
  textOf(event) {
    if (!this.texts.has(event)) {
      const message = element("span", {}, ...readable(LINE.exec(event.line)[3])).textContent;
      this.texts.set(event, `${this.page.recording.clock(event.t_ms)} ${event.node} ${event.line} ${message}`.toLowerCase());
    }
    return this.texts.get(event);
  }

  row(event) {
    const time = element("button", { type: "button", class: "quiet mono", title: "Show the cluster at this time" });
    time.addEventListener("click", () => {
      this.page.tabs.show("cluster");
      this.page.player.seek(event.t_ms);
    });
    const [, level = "", term = "", message] = LINE.exec(event.line);
    const badge = element("span", { class: TONES[level] ? `badge ${TONES[level]}` : "hint" }, level.toLowerCase());
    const text = this.isRaw.checked ? element("code", {}, event.line) : element("span", {}, ...readable(message));
    return element("tr", {}, ...[time, element("b", {}, event.node), badge, term, text].map((content) => element("td", {}, content)));
  }
}

/* Returns the parts of a message such as `voted candidate=n1#1 last=7@2`, with its fields written out. */
function readable(message) {
  const [head, ...fields] = message.split(/ (?=[a-z_]+=)/);
  if (!fields.length) return [message];
  const words = (name) => name.replaceAll("_", " ");
  return [words(head), ...fields.map((field) => {
    const [name, value] = field.split(/=(.*)/s);
    const plain = value.trim().replace(/#\d+\b/g, "").replace(/^\[(.*)\]$/, (_, list) => list.replaceAll("'", "")).replace(/^(\d+)@(\d+)$/, "entry $1 of term $2");
    return element("span", { class: "field" }, ` ${words(name)}: `, element("span", {}, WORDS.get(plain) ?? plain));
  })];
}
