/* The clock of what is shown: live, or any moment of the recording at any speed. */

const DELAY_MS = 250; // so that all events of the shown moment have arrived
const LIVE_SPEED = 1;

export class Player {
  /* `onChange` is called when something other than the passing of time has changed. */
  constructor(onChange) {
    this.onChange = onChange;
    this.isLive = true;
    this.isPlaying = true;
    this.speed = LIVE_SPEED;
    this.offset_ms = null;
    this.base = { t: 0, now: 0 };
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
    return this.isPlaying ? this.base.t + (now - this.base.now) * this.speed : this.base.t;
  }

  goLive() {
    this.isLive = this.isPlaying = true;
    this.speed = LIVE_SPEED;
    this.onChange();
  }

  seek(t, { play = this.isPlaying && !this.isLive, speed = this.speed } = {}) {
    this.base = { t, now: performance.now() };
    this.isLive = false;
    this.isPlaying = play;
    this.speed = speed;
    this.onChange();
  }

  toggle() {
    this.seek(this.time(), { play: this.isLive ? false : !this.isPlaying });
  }

  setSpeed(speed) {
    this.seek(this.time(), { play: true, speed });
  }
}
