/* Small elements that the tabs with keys share. */

import { encode, escaped } from "./bytes.js";
import { element } from "./dom.js";
import { count } from "./format.js";

export const SEPARATORS = encode("/:");

export function button(label, onClick, attributes = {}) {
  const made = element("button", { type: "button", ...attributes }, label);
  made.addEventListener("click", onClick);
  return made;
}

/* Returns a button for each folder from the top to a prefix. `enter` gets the prefix of the one that is pressed. */
export function pathButtons(prefix, enter) {
  const ends = [...prefix.keys()].filter((n) => SEPARATORS.includes(prefix[n])).map((n) => n + 1);
  return [0, ...ends].map((end, n, all) =>
    button(n ? escaped(prefix.subarray(all[n - 1], end)) : "All keys", () => enter(prefix.subarray(0, end)),
      { class: "quiet", "aria-current": end === prefix.length && "location" }));
}

/* Returns a table with these headings, each a text and optionally a class. */
export function table(body, ...headings) {
  const cells = headings.map(([text, kind = null]) => element("th", { scope: "col", class: kind }, text));
  return element("table", {}, element("thead", {}, element("tr", {}, ...cells)), body);
}

export const counted = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
