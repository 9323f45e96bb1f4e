/* What the drawings on a canvas have in common. */

/* Prepares a canvas for its size on this screen. Returns its pen, or null if it is not visible. */
export function prepare(canvas) {
  const { clientWidth: width, clientHeight: height } = canvas;
  if (!width) return null;
  const ratio = window.devicePixelRatio || 1;
  if (canvas.width !== Math.round(width * ratio)) canvas.width = Math.round(width * ratio);
  if (canvas.height !== Math.round(height * ratio)) canvas.height = Math.round(height * ratio);
  const pen = canvas.getContext("2d");
  pen.setTransform(ratio, 0, 0, ratio, 0, 0);
  pen.clearRect(0, 0, width, height);
  pen.font = "11px system-ui, sans-serif";
  pen.textBaseline = "middle";
  return { pen, width, height };
}

/* Returns a function that reads the page's colours by their names in the style sheet. */
export function colours() {
  const style = getComputedStyle(document.documentElement);
  return (name) => style.getPropertyValue(`--${name}`).trim();
}

const ruler = document.createElement("canvas").getContext("2d");

/* Returns the width of a text in bold letters, which is enough for normal ones too. */
export function widthOf(text, size = 12) {
  ruler.font = `700 ${size}px system-ui, sans-serif`;
  return ruler.measureText(text).width;
}

/* Returns a text, or its end if all of it is too wide: names of hosts differ at their ends. */
export function fit(text, width, size = 12) {
  let shown = text;
  for (let cut = 1; cut < text.length && widthOf(shown, size) > width; cut += 1) shown = `…${text.slice(cut)}`;
  return shown;
}
