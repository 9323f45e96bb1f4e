/* Draws one node: its name and role, the sign of its condition, and its election timer. */

import { fit, widthOf } from "./canvas.js";
import { set, shape, write } from "./dom.js";
import { ICONS, roleName, signOfNode } from "./signs.js";

export const RADIUS_WITH_ROLE = 22; // smaller nodes only have room for their names

/* Returns how far the rings around a node of this radius reach. */
export const reachOf = (radius) => radius + (radius > 20 ? 8 : 4);

export function newNode() {
  const circles = ["halo", "disc", "timer"].map((name) => shape("circle", { class: name }));
  const sign = shape("g", { class: "sign" }, shape("circle", { cx: 8, cy: 8, r: 10 }), shape("path"));
  return shape("g", { tabindex: 0 }, shape("title"), ...circles, shape("text", { class: "name" }), shape("text", { class: "role" }), sign);
}

export function drawNode(group, node, { place, radius, leads, isChosen }) {
  const [title, halo, disc, timer, name, role, sign] = group.children;
  const { tone, icon, note } = signOfNode(node);
  const description = [roleName(node.role), node.label || node.condition, note, node.isUp && `term ${node.term}`].filter(Boolean).join(", ");
  set(group, {
    class: `node ${node.role ?? "off"} ${tone}${leads ? " leads" : ""}${note ? " ill" : ""}`,
    transform: `translate(${place.x.toFixed(1)} ${place.y.toFixed(1)})`,
    "aria-label": `${node.id}: ${description}`,
    "aria-pressed": String(isChosen),
    "data-node": node.id,
    "data-condition": node.condition,
    "data-role": node.role ?? "",
  });
  write(title, `${node.id}: ${description}`);
  set(halo, { r: reachOf(radius) });
  set(disc, { r: radius });
  drawTimer(timer, node, (radius + reachOf(radius)) / 2);
  const hasRole = radius >= RADIUS_WITH_ROLE && node.isUp;
  drawName(name, node.id, radius, hasRole ? -8 : 0);
  drawRole(role, hasRole ? roleName(node.role) : "", radius);
  const scale = Math.max(0.55, Math.min(1, radius / 34));
  set(sign, { display: icon ? null : "none", transform: `translate(${radius * 0.74} ${-radius * 0.74}) scale(${scale}) translate(-8 -8)` });
  set(sign.lastChild, { d: ICONS[icon] ?? null });
}

/* A long name gets smaller letters, and is shortened if it still does not fit. */
function drawName(text, id, radius, y) {
  set(text, { y });
  if (text.radius === radius) return;
  text.radius = radius;
  const room = 2 * radius - (radius > 20 ? 12 : 3);
  const size = Math.max(9, Math.min(18, radius * 0.4 + 5, (12 * room) / widthOf(id) - 0.2));
  text.style.fontSize = `${size}px`;
  write(text, fit(id, room, size));
}

/* In a small node, the role gets smaller letters and moves up, where the disc is wider. */
function drawRole(text, role, radius) {
  text.style.fontSize = `${Math.min(12, (12 * 1.9 * radius) / widthOf(role))}px`;
  write(set(text, { y: Math.min(12, radius / 3) }), role);
}

/* The ring around a follower empties until it starts an election; each heartbeat fills it. */
function drawTimer(ring, node, radius) {
  const isWaiting = node.isUp && node.role !== "leader" && node.election_timeout_ms > 0;
  const left = isWaiting ? Math.max(0, 1 - node.election_ms / node.election_timeout_ms) : 0;
  set(ring, { r: radius, pathLength: 100, "stroke-dasharray": `${Math.round(100 * left)} 100`, transform: "rotate(-90)" });
}
