/* Keys and values are bytes. This converts them from and to JSON, addresses and readable text. */

const ESCAPES = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const UNESCAPED = Object.fromEntries(Object.entries(ESCAPES).map(([char, escape]) => [escape, char]));
const INVISIBLE = /[\\\p{Cc}\p{Cf}\p{Zl}\p{Zp}]|^ | $/gu;
const CONTROLS = /(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const CHUNK = 8192;

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export const NOTHING = new Uint8Array();
export const encode = (text) => new TextEncoder().encode(text);
export const hex = (byte) => byte.toString(16).padStart(2, "0");
export const equal = (a, b) => a.length === b.length && a.every((byte, n) => byte === b[n]);
export const startsWith = (bytes, prefix) => equal(bytes.subarray(0, prefix.length), prefix);
export const percentEncoded = (bytes) => Array.from(bytes, (byte) => `%${hex(byte)}`).join("");

/* Returns bytes as text, with their byte order mark; null if they are not UTF-8. */
export function decode(bytes) {
  try {
    return strict.decode(bytes);
  } catch {
    return null;
  }
}

export function join(...parts) {
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    joined.set(part, offset);
    offset += part.length;
  }
  return joined;
}

/* Returns the bytes of a key or value in a response. */
export function fromJson(text) {
  if (typeof text === "string") return encode(text);
  const binary = atob(text.b64);
  return new Uint8Array(binary.length).map((_, n) => binary.charCodeAt(n));
}

/* Returns one character for each byte. */
function asCharacters(bytes) {
  let binary = "";
  for (let n = 0; n < bytes.length; n += CHUNK) binary += String.fromCharCode(...bytes.subarray(n, n + CHUNK));
  return binary;
}

export const toJson = (bytes) => ({ b64: btoa(asCharacters(bytes)) });

/* Returns a key as one line, with escapes such as \n and \xff. Different keys get different lines. */
export function escaped(bytes) {
  const escapeBytes = (some) => Array.from(some, (byte) => `\\x${hex(byte)}`).join("");
  const escapeText = (text) => text.replace(INVISIBLE, (char) => ESCAPES[char] ?? escapeBytes(encode(char)));
  const text = decode(bytes);
  if (text !== null) return escapeText(text);
  return asCharacters(bytes).replace(/[^\x80-\xff]+|[^]/g, (part) =>
    (part < "\x80" ? escapeText(part) : escapeBytes([part.charCodeAt(0)])));
}

/* Returns a text that is only read, with escapes for the characters that would hide or reorder others. */
export const withoutControls = (text) => text.replace(CONTROLS, (char) => escaped(encode(char)));

/* Returns a value that is only read. Text keeps its backslashes and line breaks. */
export function readableValue(bytes) {
  const text = decode(bytes);
  return text === null ? escaped(bytes) : withoutControls(text);
}

/* The reverse of `escaped`. Any other backslash stands for itself. */
export function unescaped(line) {
  return join(...line.split(/(\\x[0-9a-fA-F]{2}|\\[\\nrt])/).map((part, n) => {
    if (n % 2 === 0) return encode(part);
    return part in UNESCAPED ? encode(UNESCAPED[part]) : [parseInt(part.slice(2), 16)];
  }));
}
