/* Times to live, as people read and type them. */

import { Invalid } from "./value_views.js";

const UNITS = { d: 86400000, h: 3600000, min: 60000, m: 60000, s: 1000, ms: 1 };

/* Returns the two largest units of a time, such as "59 min 58 s". */
export function duration(ms) {
  let rest = Math.ceil(ms / 1000) * 1000;
  const parts = ["d", "h", "min", "s"].map((unit) => {
    const amount = Math.floor(rest / UNITS[unit]);
    rest %= UNITS[unit];
    return amount ? `${amount} ${unit}` : "";
  });
  const first = parts.findIndex(Boolean);
  return first < 0 ? "0 s" : parts.slice(first, first + 2).join(" ").trim();
}

/* Tells when a key of a list ends. */
export function describeLifetime({ ttl_ms, bound }) {
  const ends = [ttl_ms === undefined ? "" : `in ${duration(ttl_ms)}`, bound ? "with its session" : ""];
  return ends.filter(Boolean).join(", or ") || "never";
}

/* Returns milliseconds; null for "never"; undefined for no text. */
export function parseLifetime(text) {
  const typed = text.trim().toLowerCase();
  if (typed === "") return undefined;
  if (typed === "never") return null;
  const [, amount, unit] = /^(\d+) *(ms|s|min|m|h|d)$/.exec(typed) ?? [];
  const ms = amount * UNITS[unit];
  if (!(ms >= 1 && ms <= 36500 * UNITS.d)) throw new Invalid("Write a time to live such as 30s, 5m, 2h or 7d, up to 100 years, or never.");
  return ms;
}
