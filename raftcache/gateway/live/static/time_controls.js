/* The bar at the bottom: which time is shown, how fast it passes, and recordings as files. */

import { byId, set, write } from "./dom.js";
import { readRecording, saveRecording } from "./recording_file.js";
import { icon } from "./signs.js";
import { drawTimeAxis } from "./time_axis.js";

export class TimeControls {
  constructor(page) {
    this.page = page;
    const { player } = page;
    for (const name of ["back", "next", "save"]) byId(name).append(icon(name));
    byId("open-label").append(icon("open"));
    byId("live").addEventListener("click", () => (page.isRecording ? location.reload() : player.goLive()));
    byId("play").addEventListener("click", () => this.togglePlay());
    byId("back").addEventListener("click", () => this.step(-1));
    byId("next").addEventListener("click", () => this.step(1));
    byId("speed").addEventListener("change", ({ target }) => player.seek(page.view().t, { play: true, speed: Number(target.value) }));
    byId("slider").addEventListener("input", ({ target }) => {
      const { first_ms, last_ms } = page.recording;
      player.seek(first_ms + (Number(target.value) / Number(target.max)) * (last_ms - first_ms));
    });
    byId("save").addEventListener("click", () => saveRecording(page.recording));
    byId("open").addEventListener("change", ({ target }) => target.files[0] && this.open(target));
    page.onChange(() => this.drawButtons());
  }

  /* At the end of a recorded run, Play starts it from the beginning. */
  togglePlay() {
    const { player, recording, isRecording } = this.page;
    if (isRecording && !player.isPlaying && !player.script && player.time() > recording.last_ms - 1) player.seek(recording.first_ms, { play: true });
    else player.play(!player.isPlaying);
  }

  step(direction) {
    if (this.page.player.step(direction)) return;
    const event = this.page.recording.neighbour(this.page.view().t, direction);
    if (event) this.page.player.seek(event.t_ms);
  }

  async open(input) {
    const [file] = input.files;
    try {
      this.page.open(await readRecording(file, this.page.access));
    } catch (error) {
      this.page.confirm({ title: `${file.name} can't be shown`, text: error.message });
    }
    input.value = "";
  }

  drawButtons() {
    const { player, isPast } = this.page;
    set(byId("time"), { class: isPast ? "past" : null });
    set(byId("live"), { "aria-pressed": String(!isPast) });
    const word = player.isPlaying ? "Pause" : "Play";
    const button = byId("play");
    if (button.title !== word || !button.firstChild) button.replaceChildren(icon(word.toLowerCase()));
    set(button, { "aria-label": word, title: word });
    byId("speed").value = String(player.pace.speed ?? "steps");
  }

  draw(view) {
    const { recording, player, isPast } = this.page;
    const { first_ms, last_ms } = recording;
    for (const id of ["back", "play", "next", "speed", "slider", "save"]) byId(id).disabled = last_ms === null;
    if (last_ms === null) return;
    const digits = !isPast ? 0 : player.pace.speed >= 0.1 ? 3 : 6;
    write(byId("clock"), recording.clock(view.t, digits));
    const slider = set(byId("slider"), { "aria-valuetext": recording.clock(view.t, 0) });
    slider.value = String(Number(slider.max) * (isPast ? (view.t - first_ms) / Math.max(1, last_ms - first_ms) : 1));
  }

  drawAxis() {
    drawTimeAxis(byId("axis"), this.page.recording);
  }
}
