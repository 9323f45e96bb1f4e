/* Draws the verdict, the leader and the faults of the whole recording on one time axis. */

import { colours, prepare } from "./canvas.js";
import { signOfVerdict, wordOfVerdict } from "./signs.js";

const TOP = 12;
const BAND = 20;

export function drawTimeAxis(canvas, recording) {
  const size = prepare(canvas);
  if (!size) return;
  const { pen, width } = size;
  const colour = colours();
  const { first_ms, last_ms } = recording;
  const x = (t) => ((t - first_ms) / Math.max(1, last_ms - first_ms)) * width;
  pen.fillStyle = colour("idle-back");
  pen.fillRect(0, TOP, width, BAND);
  const label = (texts, left, length) => pen.fillText(texts.find((text) => pen.measureText(text).width + 12 < length) ?? "", left + 6, TOP + BAND / 2 + 1);
  const periods = recording.periods();
  pen.fillStyle = colour("soft");
  for (const [n, { to }] of periods.entries()) {
    const left = Math.max(0, x(to));
    label(["not recorded", "?"], left, x(periods[n + 1]?.from ?? last_ms) - left);
  }
  for (const { verdict, leader, from, to } of periods.filter((period) => period.to >= first_ms)) {
    const { tone } = signOfVerdict(verdict);
    const [left, length] = [Math.max(0, x(from)), Math.max(2, x(to) - Math.max(0, x(from)))];
    pen.fillStyle = colour(`${tone}-back`);
    pen.fillRect(left, TOP, length, BAND);
    pen.fillStyle = colour(tone === "idle" ? "soft" : tone);
    pen.fillRect(left, TOP + BAND, length, 3);
    pen.fillRect(left, TOP, 1, BAND); // two periods may have the same colour
    label(leader ? [`${leader} leads, ${verdict}`, leader] : [wordOfVerdict(verdict)], left, length);
  }
  pen.fillStyle = colour("bad");
  for (const event of recording.marks()) if (event.is_fault) drawMark(pen, x(event.t_ms), TOP - 1);
}

/* Draws the sign of a fault, with its tip at a point. */
export function drawMark(pen, x, y) {
  pen.fill(new Path2D(`M${x} ${y}l-4 -7h8z`));
}
