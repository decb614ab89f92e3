// Lists of names and values, as in headers, queries and forms.

/** Headers that the host sets itself, and rejects from a component. */
export const HOP_BY_HOP = [
  "connection",
  "host",
  "http2-settings",
  "keep-alive",
  "proxy-authenticate",
  "proxy-authorization",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
];

/**
 * @param {Iterable<[string, string]> | Record<string, string>} headers Pairs, a `Headers`, a `Map` or a plain object.
 * @returns {[string, string][]}
 */
export function headerPairs(headers) {
  return Symbol.iterator in headers ? [...headers] : Object.entries(headers);
}

/**
 * Returns the value of the first pair with a name. This and the following loops use indexes, because iterators and
 * callbacks cost several times as much in QuickJS.
 *
 * @template T
 * @param {[string, T][]} pairs
 * @param {string} name
 */
export function firstValue(pairs, name) {
  for (let index = 0, pair; (pair = pairs[index]); index++) if (pair[0] === name) return pair[1];
  return undefined;
}

/**
 * @template T
 * @param {[string, T][]} pairs
 * @param {string} name
 */
export function allValues(pairs, name) {
  const values = [];
  for (let index = 0, pair; (pair = pairs[index]); index++) if (pair[0] === name) values.push(pair[1]);
  return values;
}

/**
 * Removes the pairs with a name, in place.
 *
 * @param {[string, unknown][]} pairs
 * @param {string} name
 * @param {number} [start] The index of the first pair to consider.
 */
export function removePairs(pairs, name, start = 0) {
  let length = start;
  for (let index = start, pair; (pair = pairs[index]); index++) if (pair[0] !== name) pairs[length++] = pair;
  pairs.length = length;
}

/**
 * Replaces the first pair with the same name and removes the others, or appends the pair.
 *
 * @template T
 * @param {[string, T][]} pairs
 * @param {[string, T]} replacement
 */
export function setPair(pairs, replacement) {
  const name = replacement[0];
  let index = 0;
  for (let pair; (pair = pairs[index]) && pair[0] !== name; ) index++;
  pairs[index] = replacement;
  if (index + 1 < pairs.length) removePairs(pairs, name, index + 1);
}

/** @type {(one: [string, unknown], other: [string, unknown]) => number} */
export const compareNames = (one, other) => (one[0] < other[0] ? -1 : one[0] === other[0] ? 0 : 1);
