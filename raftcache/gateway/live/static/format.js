/* Numbers and times as text. What is not known is a dash. */

export const UNKNOWN = "–";

const fine = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const known = (format) => (value) => (value === null || value === undefined ? UNKNOWN : format(value));

export const count = known((value) => (value < 100 ? fine : whole).format(value));
export const milliseconds = known((value) => `${count(value)} ms`);
export const elapsed = known((ms) => (ms >= 1000 ? `${count(ms / 1000)} s` : milliseconds(Math.round(ms))));
export const percent = known((value) => `${count(value)} %`);
export const share = (part, all) => (part > 0 && part < all / 1000 ? "< 0.1 %" : percent(all ? Math.floor((1000 * part) / all) / 10 : 0));

/* Returns the largest of 1, 1024, 1024², ... that a number of bytes contains. */
export const byteUnit = (value) => 1024 ** Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));

export const bytes = known((value) => {
  const unit = byteUnit(value);
  return `${count(value / unit)} ${["B", "KiB", "MiB", "GiB", "TiB"][Math.log2(unit) / 10]}`;
});

export const duration = known((ms) => {
  const [unit, name] = [[86400e3, "d"], [3600e3, "h"], [60e3, "min"]].find(([size]) => ms >= 2 * size) ?? [1000, "s"];
  return `${Math.floor(ms / unit)} ${name}`;
});

/* Returns the time of day, with 0, 3 or 6 digits of the second. */
export function timeOfDay(wall_ms, digits) {
  const date = new Date(Math.floor(wall_ms));
  const day = [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => String(part).padStart(2, "0")).join(":");
  const fraction = String(Math.floor((wall_ms % 1000) * 1000)).padStart(6, "0");
  return digits ? `${day}.${fraction.slice(0, digits)}` : day;
}
