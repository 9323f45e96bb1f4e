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
