// Caches the validation of short strings that recur, such as header names. A lookup costs less than a regular expression.

/** Entries per cache. A full cache starts again, so that a client's strings cannot displace the program's for long. */
const ENTRIES_MAX = 256;
/** The longest key in code units, which bounds the memory of a cache. */
const KEY_LENGTH_MAX = 128;

/**
 * The returned function converts its argument to a string.
 *
 * @template T
 * @param {(text: string) => T} compute A pure function.
 * @returns {(value: unknown) => T}
 */
export function memoize(compute) {
  /** @type {Map<unknown, T>} */
  const results = new Map();
  return (value) => {
    const known = results.get(value);
    if (known !== undefined) return known;
    const text = `${value}`;
    const result = compute(text);
    if (results.size === ENTRIES_MAX) results.clear();
    if (text.length <= KEY_LENGTH_MAX) results.set(text, result);
    return result;
  };
}
