/* Finds free places for the labels of a picture. A label that finds none is left out. */

import { widthOf } from "./canvas.js";

export const HEIGHT = 16;
const PADDING = 3;

const touches = (disc, { x, y, half }) => Math.hypot(Math.max(0, Math.abs(disc.x - x) - half), Math.max(0, Math.abs(disc.y - y) - HEIGHT / 2)) < disc.radius;

export class Labels {
  /* `discs` are the centres of the nodes, which no label may cover. */
  constructor(width, height, discs, radius) {
    Object.assign(this, { width, height, discs: [], placed: new Map() });
    for (const centre of discs) this.keepFree(centre, radius);
  }

  /* No later label covers this disc. */
  keepFree({ x, y }, radius) {
    this.discs.push({ x, y, radius });
  }

  /* Puts a label on a point, if that is free. Returns whether it is. */
  put(key, text, style, x, y, area = { x: 0, y: 0, width: this.width, height: this.height }) {
    const half = widthOf(text) / 2 + PADDING;
    const label = { text, style, half, x: Math.max(area.x + half, Math.min(area.x + area.width - half, x)), y };
    const isInside = 2 * half <= area.width && y - HEIGHT / 2 >= area.y && y + HEIGHT / 2 <= area.y + area.height;
    if (!isInside || this.covers(label)) return false;
    this.placed.set(key, label);
    return true;
  }

  /* Puts a label at a distance from a point, in the first of these directions (angles) that is free. */
  putNear(key, text, style, { x, y }, distance, directions, area = undefined) {
    const half = widthOf(text) / 2 + PADDING;
    return directions.some((angle) => {
      const [dx, dy] = [Math.cos(angle), Math.sin(angle)];
      const side = (share) => Math.max(-1, Math.min(1, 2 * share));
      return this.put(key, text, style, x + dx * distance + side(dx) * half, y + dy * distance + (side(dy) * HEIGHT) / 2, area);
    });
  }

  /* Returns whether a disc touches the note of a node. */
  touchesNote({ x, y }, radius) {
    return [...this.placed.values()].some((label) => label.style.startsWith("note") && touches({ x, y, radius }, label));
  }

  covers({ x, y, half }) {
    const meets = (other) => Math.abs(other.x - x) < other.half + half && Math.abs(other.y - y) < HEIGHT;
    return this.discs.some((disc) => touches(disc, { x, y, half })) || [...this.placed.values()].some(meets);
  }
}
