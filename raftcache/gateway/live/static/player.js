/* The clock of what is shown: live, any moment of the recording at any speed, or a replay in steps. */

import { countUntil } from "./search.js";

const DELAY_MS = 250; // so that all events of the shown moment have arrived
const LINGER_MS = 2000; // how long the end of a replay stays on the screen

/* A pace converts times of the cluster to times of the screen, and back. */
function steady(speed) {
  return { speed, toScreen: (t) => t / speed, toCluster: (shown) => shown * speed };
}

/* Returns the pace at which each span between two of these times takes `step_ms`. The `stops` within
   a span divide its time on the screen equally. */
function stepwise(times, stops, step_ms) {
  const points = times.flatMap((t, step) => {
    const parts = [t, ...between(stops, t, times[step + 1] ?? t)];
    return parts.map((part, n) => ({ t: part, shown: (step + n / parts.length) * step_ms }));
  });
  const convert = (from, to) => (value) => {
    const index = Math.max(1, Math.min(points.length - 1, countUntil(points, value, (point) => point[from])));
    const [a, b] = [points[index - 1], points[index]];
    return a[to] + ((value - a[from]) * (b[to] - a[to])) / (b[from] - a[from]);
  };
  return { speed: null, toScreen: convert("t", "shown"), toCluster: convert("shown", "t") };
}

function between(times, from, to) {
  return [...new Set(times)].filter((t) => t > from && t < to).sort((a, b) => a - b);
}

export class Player {
  /* `onChange` is called when something other than the passing of time has changed. */
  constructor(onChange) {
    this.onChange = onChange;
    this.isLive = true;
    this.isPlaying = true;
    this.pace = steady(1);
    this.offset_ms = null;
    this.base = { shown: 0, now: 0 };
    this.script = null; // the replay that is shown
  }

  /* Compares the clock of the cluster with that of the browser, when events have just arrived. */
  synchronize(last_ms, now = performance.now()) {
    const offset = now - last_ms;
    const isFar = this.offset_ms === null || Math.abs(offset - this.offset_ms) > 2000;
    this.offset_ms = isFar ? offset : Math.min(offset, this.offset_ms + 1);
  }

  /* Returns the time that is shown. */
  time(now = performance.now()) {
    if (this.isLive) return this.offset_ms === null ? 0 : now - this.offset_ms - DELAY_MS;
    return this.pace.toCluster(this.position(now));
  }

  position(now = performance.now()) {
    return this.base.shown + (this.isPlaying ? now - this.base.now : 0);
  }

  goLive() {
    this.change({ isLive: true, isPlaying: true, pace: steady(1) }, 0);
  }

  seek(t, { play = false, speed = this.pace.speed ?? 0.01 } = {}) {
    this.change({ isLive: false, isPlaying: play, pace: steady(speed) }, t);
  }

  /* Pauses or continues; a replay keeps its steps. */
  play(isPlaying) {
    this.change({ isLive: false, isPlaying, script: this.script }, this.time());
  }

  /* Plays a span of time in steps, one for each caption; `stops` are further times that get room on the
     screen. Resolves when something else is shown. */
  replay({ from_ms, to_ms, seconds = 8, captions = [], stops = [], only = null }) {
    const end_ms = Math.max(to_ms, from_ms + 0.001);
    const times = [from_ms, ...between(captions.map((caption) => caption.t_ms), from_ms, end_ms), end_ms];
    const pace = stepwise(times, stops, (1000 * seconds) / (times.length - 1));
    return new Promise((onEnd) => {
      const script = { times, captions, only, onEnd, end: 1000 * seconds + LINGER_MS };
      this.change({ isLive: false, isPlaying: true, pace, script }, from_ms);
    });
  }

  /* Pauses at the next or previous step of the replay. Returns whether there is one. */
  step(direction) {
    const [now, times] = [this.time(), this.script?.times ?? []];
    const t = direction > 0 ? times.find((time) => time > now) : times.findLast((time) => time < now);
    if (t !== undefined) this.change({ isPlaying: false, script: this.script }, t);
    return t !== undefined;
  }

  get hasReplayed() {
    return this.script !== null && this.position() >= this.script.end;
  }

  /* Returns the caption of the present step of a replay, or "". */
  caption(t) {
    return this.script?.captions.findLast((caption) => caption.t_ms <= t)?.text ?? "";
  }

  change(state, t) {
    if (this.script && state.script !== this.script) this.script.onEnd();
    Object.assign(this, { script: null }, state);
    this.base = { shown: this.pace.toScreen(t), now: performance.now() };
    this.onChange();
  }
}
