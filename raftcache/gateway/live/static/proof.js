/* "Prove the claim": a switch that sends writes, their counters, and the replay of one write. */

import { element, set, write } from "./dom.js";
import { count, elapsed } from "./format.js";
import { sleep } from "./requests.js";
import { addStates, storyOf } from "./write_story.js";
import { Writer } from "./writer.js";

const DRAW_MS = 100;
const EVENTS_AFTER_MS = 300; // nodes report their messages a little later
const EVENTS_WAIT_MS = 10000;
const TILES = {
  acknowledged: ["acknowledged", "Writes that the cluster has confirmed."],
  lost: ["lost", "Acknowledged writes that were missing when their keys were read back."],
  unknown: ["unknown", "Writes without an answer. They may or may not have taken effect: nothing was promised."],
  pause: ["longest pause", "The longest wait for the next acknowledged write."],
};

export class Proof {
  constructor(place, page) {
    this.page = page;
    this.writer = new Writer(page.access, () => this.draw());
    this.isReplaying = false;
    this.switch = element("input", { type: "checkbox", role: "switch", id: "send-writes" });
    this.switch.addEventListener("change", () => this.turn(this.switch.checked));
    this.writeButton = element("button", { type: "button" }, "Write one key");
    this.writeButton.addEventListener("click", () => this.writeOne());
    this.tiles = Object.fromEntries(Object.entries(TILES).map(([name, [label, title]]) =>
      [name, element("div", { class: "tile", "data-counter": name, title }, element("b"), element("span", {}, label))]));
    this.note = element("p", { class: "hint note" });
    place.append(
      element("h2", {}, "Is any acknowledged write lost?"),
      element("div", { class: "buttons" }, element("label", { class: "switch" }, this.switch, "Send writes"), this.writeButton),
      element("div", { class: "tiles" }, ...Object.values(this.tiles)),
      this.note,
    );
    page.onChange(() => (page.isRecording ? this.turn(false) : this.draw()));
    setInterval(() => this.writer.isRunning && this.draw(), DRAW_MS);
    this.draw();
  }

  turn(isOn) {
    this.writer.switch(isOn);
    this.draw();
  }

  async writeOne() {
    this.isReplaying = true;
    this.draw();
    try {
      const written = await this.writer.writeOne();
      if (written) await this.replay(written);
    } finally {
      this.isReplaying = false;
      this.draw();
    }
  }

  async replay(written) {
    const { page } = this;
    const until = performance.now() + EVENTS_WAIT_MS;
    while (page.recording.last_ms < written.answered_ms + EVENTS_AFTER_MS && performance.now() < until) await sleep(DRAW_MS);
    if (page.isPast) return;
    const story = storyOf(written, page.recording.messages.all, page.recording.at(written.answered_ms));
    addStates(page.recording, story.progress);
    await page.replay(story);
  }

  draw() {
    const { ledger, isOn } = this.writer;
    const refusal = this.page.refusal();
    this.switch.checked = isOn;
    this.switch.disabled = Boolean(refusal) && !isOn; // writes can always be stopped
    this.writeButton.disabled = Boolean(refusal) || this.isReplaying;
    for (const control of [this.switch.parentNode, this.writeButton]) set(control, { title: refusal || null });
    for (const name of ["acknowledged", "lost", "unknown"]) write(this.tiles[name].firstChild, count(ledger[name]));
    write(this.tiles.pause.firstChild, elapsed(ledger.pause(performance.now())));
    this.tiles.lost.classList.toggle("bad", ledger.lost > 0);
    this.tiles.lost.classList.toggle("good", ledger.lost === 0 && readBack(ledger) > 0);
    const note = this.describe();
    set(write(this.note, note), { title: note });
  }

  describe() {
    const { ledger, isRunning, isClean, session, problem } = this.writer;
    if (this.page.isPast && ledger.acknowledged) return "The counters show the present, not the past.";
    if (problem) return `${isRunning ? "Waiting" : "Failed"}: ${problem}.`;
    if (!ledger.acknowledged) return "Send writes, then kill the leader. Each write is read back.";
    const parts = [`${count(readBack(ledger))} read back`];
    if (ledger.unverified) parts.push(`${count(ledger.unverified)} not read back in time`);
    if (ledger.refused) parts.push(`${count(ledger.refused)} refused`);
    const end = isRunning ? "" : `The keys ${isClean ? "are deleted" : "end with their session"}.`;
    return `${parts.join(", ")}. ${session ? `Keys: ${session.prefix}` : end}`;
  }
}

const readBack = (ledger) => ledger.acknowledged - ledger.unread - ledger.unverified;
