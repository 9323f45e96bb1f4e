/* Applies what was edited on the screen to the original text, and leaves the rest as it was.

   A text area turns every line end into \n, and formatted JSON has white space of its own. JSON is
   handled as tokens, because parsing would round numbers, drop repeated names and change escapes. */

const BOM = "\ufeff";
const LINE_END = /\r\n|\r|\n/g;
const TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+)/;
const LOOKAHEAD = 200;
const DEPTH_MAX = 20;

const withoutBom = (text) => (text.startsWith(BOM) ? text.slice(1) : text);

/* Returns a text as a text area shows it. */
export const shownText = (text) => withoutBom(text).replace(LINE_END, "\n");

/* Returns the edited text with the line ends and the byte order mark of the original. */
export function editedText(original, edited) {
  const ends = original.match(LINE_END) ?? [];
  const lines = edited.split("\n");
  const origins = align(shownText(original).split("\n"), lines);
  let end = ends[0] ?? "\n";
  const parts = lines.slice(0, -1).map((line, n) => {
    const own = ends[origins[n]] ?? end;
    end = n > 0 && end === "\r" && line === "" && own === "\n" ? end : own; // or two ends would be one
    return line + end;
  });
  return (original.startsWith(BOM) ? BOM : "") + parts.join("") + lines.at(-1);
}

/* Returns why a text is not JSON; empty if it is. */
export function jsonError(text) {
  try {
    JSON.parse(withoutBom(text));
    return "";
  } catch (error) {
    return error.message;
  }
}

/* Returns JSON with indentation. */
export function shownJson(text) {
  const { tokens } = split(text);
  let depth = 0;
  return tokens.map((token, n) => {
    const [opens, closes] = [n > 0 && "{[".includes(tokens[n - 1]), "}]".includes(token)];
    depth += opens - closes;
    if (opens !== closes || tokens[n - 1] === ",") return `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}${token}`;
    return tokens[n - 1] === ":" ? ` ${token}` : token;
  }).join("");
}

/* Returns the edited JSON with the white space of the original. */
export function editedJson(original, edited) {
  const old = split(original);
  const { tokens } = split(edited);
  const origins = align(old.tokens, tokens);
  const usual = new Map([",", ":"].map((sign) => [sign, old.tokens.includes(sign) ? old.spaces[old.tokens.indexOf(sign) + 1] : ""]));
  const spaceBefore = (n) => {
    if (n === 0) return old.spaces[0];
    return origins[n] > 0 ? old.spaces[origins[n]] : usual.get(tokens[n - 1]) ?? "";
  };
  return tokens.map((token, n) => spaceBefore(n) + token).join("") + old.spaces.at(-1);
}

/* Returns the tokens of JSON, and the white space before each and at the end. */
function split(text) {
  const parts = text.split(TOKEN);
  return { tokens: parts.filter((_, n) => n % 2 === 1), spaces: parts.filter((_, n) => n % 2 === 0) };
}

/* Returns for each edited part the position of the old one that it stands for; -1 for a new one. */
function align(old, edited) {
  const shorter = Math.min(old.length, edited.length);
  let head = 0;
  while (head < shorter && old[head] === edited[head]) head += 1;
  let tail = 0;
  while (head + tail < shorter && old.at(-1 - tail) === edited.at(-1 - tail)) tail += 1;
  const origins = edited.map((_, n) => (n < head ? n : n + old.length - edited.length));
  const [oldEnd, editedEnd] = [old.length - tail, edited.length - tail];
  for (let [from, to] = [head, head]; to < editedEnd; from += 1, to += 1) {
    const [removed, added] = nextMatch(old.slice(from, Math.min(oldEnd, from + LOOKAHEAD)), edited.slice(to, Math.min(editedEnd, to + LOOKAHEAD)));
    for (let n = 0; n < added; n += 1) origins[to + n] = n < removed ? from + n : -1;
    from += removed;
    to += added;
    if (to < editedEnd) origins[to] = from < oldEnd ? from : -1;
  }
  return origins;
}

/* Returns the fewest parts to skip in each list until both continue with the same one. */
function nextMatch(old, edited) {
  for (let skipped = 0; skipped < old.length + edited.length; skipped += 1) {
    for (let added = Math.max(0, skipped - old.length + 1); added <= Math.min(skipped, edited.length - 1); added += 1) {
      if (old[skipped - added] === edited[added]) return [skipped - added, added];
    }
  }
  return [old.length, edited.length];
}
