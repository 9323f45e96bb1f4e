/* Creates elements. Texts are only ever set as text, never as markup. */

const SVG = "http://www.w3.org/2000/svg";

export const byId = (id) => document.getElementById(id);

/* Creates an HTML element with attributes and children (elements or texts). */
export function element(name, attributes = {}, ...children) {
  const made = document.createElement(name);
  return fill(made, attributes, children);
}

/* Creates an SVG element. */
export function shape(name, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

function fill(made, attributes, children) {
  set(made, attributes);
  made.append(...children.filter((child) => child !== null));
  return made;
}

/* Sets attributes that have changed; null removes one. */
export function set(target, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === false) target.removeAttribute(name);
    else if (target.getAttribute(name) !== String(value)) target.setAttribute(name, value);
  }
  return target;
}

/* Sets a text if it has changed, so that screen readers do not read it again. */
export function write(target, text) {
  if (target.textContent !== text) target.textContent = text;
  return target;
}

/* Returns a function that draws at the next frame of the screen, once for many calls. */
export function once(draw) {
  let isRequested = false;
  return () => {
    if (isRequested) return;
    isRequested = true;
    requestAnimationFrame(() => {
      isRequested = false;
      draw();
    });
  };
}

/* Returns the children for a text in which `backticks` mark code. */
export function prose(text) {
  return text.split("`").map((part, index) => (index % 2 ? element("code", {}, part) : part));
}

/* Gives a parent one child for each key of a map, in that order. A child stays as long as its key,
   and keeps the focus. `create` takes value and key; `update` takes the child and the value. */
export function reconcile(parent, wanted, create, update) {
  const shown = (parent.childrenByKey ??= new Map());
  for (const [key, child] of shown) {
    if (wanted.has(key)) continue;
    child.remove();
    shown.delete(key);
  }
  let next = parent.firstChild;
  for (const [key, value] of wanted) {
    if (!shown.has(key)) shown.set(key, create(value, key));
    const child = shown.get(key);
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
    update(child, value);
  }
}

/* Calls a function when an element that is no HTML button is pressed, by pointer or keyboard. */
export function onPress(target, action, pointerEvent = "click") {
  target.addEventListener(pointerEvent, action);
  target.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    action(event);
  });
  return set(target, { role: "button" });
}
