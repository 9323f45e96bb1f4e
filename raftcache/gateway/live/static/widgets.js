/* Small elements that the data browser and the list of locks share. */

import { element } from "./dom.js";
import { count } from "./format.js";

export function button(label, onClick, attributes = {}) {
  const made = element("button", { type: "button", ...attributes }, label);
  made.addEventListener("click", onClick);
  return made;
}

/* Returns a table with these headings, each a text and optionally a class. */
export function table(body, ...headings) {
  const cells = headings.map(([text, kind = null]) => element("th", { scope: "col", class: kind }, text));
  return element("table", {}, element("thead", {}, element("tr", {}, ...cells)), body);
}

export const counted = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
