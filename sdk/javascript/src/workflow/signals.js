// The signals that no step has taken yet.

import { encode } from "#engine";

import { state } from "../state.js";

const SIGNALS = "$workflow/signal/";
const COUNTS = "$workflow/signals";
const DIGITS = 6;

/** @typedef {{ key: Uint8Array, value: Uint8Array, number: number }} Signal */

/** @returns {{ received: number, taken: number }} */
const readCounts = () => state.getJson(COUNTS) ?? { received: 0, taken: 0 };

export function count() {
  const { received, taken } = readCounts();
  return received - taken;
}

/**
 * @param {string} name
 * @returns {Signal | undefined}
 */
export function oldest(name) {
  const prefix = `${SIGNALS}${name}/`;
  const keyBytes = encode(prefix).length + DIGITS;
  // The prefix also matches longer names, such as "order/paid" for "order". Without those, one row is enough.
  for (const limit of [1, Infinity]) {
    for (const row of state.scan({ prefix, limit })) {
      if (row.key.length === keyBytes) return { key: row.key, value: row.value, number: Number(row.keyText().slice(-DIGITS)) };
    }
  }
  return undefined;
}

/** Returns the name of each signal, oldest first. */
export function names() {
  if (count() === 0) return [];
  const keys = Array.from(state.scan({ prefix: SIGNALS }), (row) => row.keyText());
  keys.sort((one, other) => Number(one.slice(-DIGITS)) - Number(other.slice(-DIGITS)));
  return keys.map((key) => key.slice(SIGNALS.length, -DIGITS - 1));
}

/**
 * @param {string} name
 * @param {Uint8Array} json
 */
export function append(name, json) {
  const { received, taken } = readCounts();
  state.set(`${SIGNALS}${name}/${String(received).padStart(DIGITS, "0")}`, json);
  state.setJson(COUNTS, { received: received + 1, taken });
}

/** @param {Signal} signal */
export function take({ key, value }) {
  const { received, taken } = readCounts();
  state.delete(key);
  state.setJson(COUNTS, { received, taken: taken + 1 });
  return value;
}

export function clear() {
  for (const { key } of state.scan({ prefix: SIGNALS })) state.delete(key);
  state.delete(COUNTS);
}
