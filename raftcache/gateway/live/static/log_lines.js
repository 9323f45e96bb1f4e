/* The logs of all nodes, in the order of their times. */

import { element } from "./dom.js";

const SHOWN = 300;

export class LogLines {
  /* `onSeek` takes the time of a line that was clicked. */
  constructor(place, onSeek) {
    this.onSeek = onSeek;
    this.filter = element("input", { type: "search", placeholder: "Filter, such as n1 or vote", "aria-label": "Filter the logs" });
    this.filter.addEventListener("input", () => this.redraw?.());
    this.list = element("ol", { class: "lines", tabindex: 0, "aria-label": "Log lines" });
    place.append(this.filter, this.list);
    this.key = "";
  }

  draw(recording, t, clock) {
    this.redraw = () => this.draw(recording, t, clock);
    const words = this.filter.value.toLowerCase().split(/\s+/).filter(Boolean);
    const found = [];
    for (let n = recording.logs.length - 1; n >= 0 && found.length < SHOWN; n -= 1) {
      const event = recording.logs[n];
      const text = `${event.node} ${event.line}`.toLowerCase();
      if (event.t_ms <= t && words.every((word) => text.includes(word))) found.push(event);
    }
    const key = `${words.join(" ")} ${found.length} ${found[0]?.t_ms} ${found[0]?.line}`;
    if (key === this.key) return;
    this.key = key;
    const isAtEnd = this.list.scrollTop + this.list.clientHeight > this.list.scrollHeight - 40;
    this.list.replaceChildren(...found.reverse().map((event) => this.line(event, clock)));
    if (!found.length) this.list.append(element("li", { class: "hint" }, words.length ? "No line contains this." : "No lines yet."));
    if (isAtEnd) this.list.scrollTop = this.list.scrollHeight;
  }

  line(event, clock) {
    const time = element("button", { type: "button", class: "quiet", title: "Show the cluster at this time" }, clock(event.t_ms));
    time.addEventListener("click", () => this.onSeek(event.t_ms));
    const level = /^(WARNING|ERROR|CRITICAL)/.exec(event.line)?.[1].toLowerCase() ?? "info";
    return element("li", { class: level }, time, element("b", {}, event.node), element("span", {}, event.line));
  }
}
