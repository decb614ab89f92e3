// Numbers, times and ids as people read them.

const SECOND_MS = 1000;
const MINUTE_S = 60;
const HOUR_S = 60 * MINUTE_S;
const DAY_S = 24 * HOUR_S;
/** So much of an id tells nodes apart, and commands take it for the whole. */
const ID_LETTERS = 8;

const whole = new Intl.NumberFormat("en");
const time = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const dateAndTime = new Intl.DateTimeFormat("en-GB", {
  day: "numeric",
  month: "short",
  year: "numeric",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
});

/** @param {number} value */
export function number(value) {
  return whole.format(value);
}

/**
 * So many of something: `1 shard`, `1,024 shards`.
 *
 * @param {number} value
 * @param {string} one
 * @param {string} [many]
 */
export function count(value, one, many = `${one}s`) {
  return `${number(value)} ${value === 1 ? one : many}`;
}

/** @param {number} seconds */
export function span(seconds) {
  const all = Math.max(0, Math.round(seconds));
  if (all < MINUTE_S) return `${all} s`;
  if (all < HOUR_S) return `${Math.floor(all / MINUTE_S)} min`;
  if (all < DAY_S) {
    const minutes = Math.floor((all % HOUR_S) / MINUTE_S);
    return `${Math.floor(all / HOUR_S)} h${minutes > 0 ? ` ${minutes} min` : ""}`;
  }
  return count(Math.floor(all / DAY_S), "day");
}

/**
 * How long ago, or in how long.
 *
 * @param {number} unixMs
 * @param {number} [now]
 */
export function ago(unixMs, now = Date.now()) {
  const seconds = (now - unixMs) / SECOND_MS;
  return seconds < -0.5 ? `in ${span(-seconds)}` : `${span(seconds)} ago`;
}

/** @param {number} unixMs */
export function clock(unixMs) {
  return time.format(unixMs);
}

/** @param {number} unixMs */
export function moment(unixMs) {
  return dateAndTime.format(unixMs);
}

/** @param {number} value */
export function bytes(value) {
  const units = ["bytes", "KiB", "MiB", "GiB", "TiB"];
  let rest = value;
  let unit = 0;
  while (rest >= 1024 && unit < units.length - 1) {
    rest /= 1024;
    unit += 1;
  }
  return `${unit === 0 || rest >= 100 ? number(Math.round(rest)) : rest.toFixed(1)} ${units[unit]}`;
}

/** @param {number | null | undefined} value in milliseconds */
export function latency(value) {
  if (value === null || value === undefined) return "–";
  if (value < 10) return `${value.toFixed(value < 1 ? 2 : 1)} ms`;
  return value < SECOND_MS ? `${Math.round(value)} ms` : `${(value / SECOND_MS).toFixed(1)} s`;
}

/** @param {number} value calls in a second, or the like */
export function rate(value) {
  if (value === 0) return "0";
  return value < 10 ? value.toFixed(1) : number(Math.round(value));
}

/** @param {number | null | undefined} value between 0 and 1 */
export function percent(value) {
  if (value === null || value === undefined) return "–";
  const all = value * 100;
  return `${all === 0 || all >= 10 ? Math.round(all) : all.toFixed(all < 0.1 ? 2 : 1)}%`;
}

/** @param {string} id of a node, a plan or a component */
export function shortId(id) {
  return id.slice(0, ID_LETTERS);
}

/**
 * A word as a shell takes it.
 *
 * @param {string} word
 */
export function quoted(word) {
  // A terminal acts on pasted control characters even inside quotes, and bidirectional controls disguise a command.
  if (/(?!\n)[\p{Cc}\p{Bidi_Control}]/u.test(word)) {
    return `$'${word.replace(/[\p{Cc}\p{Bidi_Control}'\\!]/gu, octalEscapes)}'`;
  }
  // zsh expands a word that starts with `=`.
  return /^(?!=)[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

/** @param {string} character */
function octalEscapes(character) {
  const encoded = new TextEncoder().encode(character);
  return Array.from(encoded, (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
}

/**
 * Encodes one segment of a path. Throws for `.` and `..`: browsers resolve them however they are encoded, so
 * the request would go to another path.
 *
 * @param {string} text
 */
export function segment(text) {
  if (isDotSegment(text)) throw new Error(`a browser cannot put "${text}" in a path; use the command line`);
  return encodeURIComponent(text);
}

const isDotSegment = (/** @type {string} */ text) => text === "." || text === "..";

/**
 * The path and query that call an object.
 *
 * @param {string} workload
 * @param {string} key
 * @returns {{ path: string, query: { key?: string } }}
 */
export function callTarget(workload, key) {
  const base = `/v1/call/${segment(workload)}/`;
  return isDotSegment(key) ? { path: base, query: { key } } : { path: base + segment(key), query: {} };
}
