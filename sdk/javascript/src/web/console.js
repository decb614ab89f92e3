// `console`, which writes into the node's log.

import { elapsed } from "../clock.js";
import { described } from "../described.js";
import { log } from "../log.js";

const CONTEXT = "console";

function shown(value) {
  if (typeof value === "string") return value;
  if (value instanceof Error) return described(value);
  try {
    return JSON.stringify(value) ?? String(value);
  } catch {
    // It refers to itself, or has a number that JSON cannot say.
    return String(value);
  }
}

const asInteger = (value) => (typeof value === "symbol" ? NaN : parseInt(value));
/** The format specifiers of the Console standard. */
const SPECIFIERS = { s: String, d: asInteger, i: asInteger, f: (value) => parseFloat(String(value)), o: shown, O: shown, c: () => "" };

function formatted(values) {
  if (typeof values[0] !== "string") return values.map(shown).join(" ");
  const [format, ...rest] = values;
  const text = format.replace(/%([sdifoOc])/g, (all, letter) => (rest.length > 0 ? SPECIFIERS[letter](rest.shift()) : all));
  return [text, ...rest.map(shown)].join(" ");
}

let indent = "";
const [counts, starts] = [new Map(), new Map()];

const writing = (level) => (...values) => log[level](indent + formatted(values), CONTEXT);

function group(...values) {
  if (values.length > 0) info(...values);
  indent += "  ";
}

function timeLog(label = "default", ...values) {
  if (starts.has(label)) info(`${label}: ${(elapsed() - starts.get(label)).toFixed(3)} ms`, ...values);
  else warn(`there is no timer named ${label}`);
}

const [debug, info, warn, error] = ["debug", "info", "warn", "error"].map(writing);

export const console = {
  debug,
  info,
  log: info,
  dir: info,
  dirxml: info,
  table: info,
  group,
  groupCollapsed: group,
  groupEnd: () => void (indent = indent.slice(2)),
  clear: () => void (indent = ""),
  count: (label = "default") => info(`${label}: ${counts.set(label, (counts.get(label) ?? 0) + 1).get(label)}`),
  countReset: (label = "default") => void counts.delete(label),
  time: (label = "default") => void (starts.has(label) || starts.set(label, elapsed())),
  timeLog,
  timeEnd: (label = "default") => {
    timeLog(label);
    starts.delete(label);
  },
  warn,
  error,
  trace: (...values) => debug(...values, new Error("here").stack),
  assert: (isSo, ...values) => {
    if (!isSo) error("Assertion failed:", ...values);
  },
};
