// `Intl.Collator` and `localeCompare`. They compare the host's sort keys, which they cache, because a sort needs each many times.

/** @import { Options } from "./host.js" */

import { Service, formatterIn, formatterOf, textOf } from "./host.js";

/** The approximate bytes that a collator's cache can hold. A full cache is cleared, so memory does not grow with the calls. */
const CACHE_BYTES_MAX = 4 * 1024 * 1024;
/** The approximate bytes of an entry, apart from its characters. */
const ENTRY_BYTES = 100;

export class Collator extends Service {
  /** @type {Map<string, string>} */
  #keys = new Map();
  #cacheBytes = 0;

  /** @type {(one: unknown, other: unknown) => number} */
  #compare = (one, other) => {
    const first = this.#keyOf(`${one}`);
    const second = this.#keyOf(`${other}`);
    return first < second ? -1 : first > second ? 1 : 0;
  };

  /**
   * @param {unknown} [locales]
   * @param {Options} [options]
   */
  constructor(locales, options) {
    super(formatterOf("collator", locales, options));
  }

  get compare() {
    return this.#compare;
  }

  /** @param {string} text */
  #keyOf(text) {
    let key = this.#keys.get(text);
    if (key !== undefined) return key;
    if (this.#cacheBytes > CACHE_BYTES_MAX) {
      this.#keys.clear();
      this.#cacheBytes = 0;
    }
    key = textOf(formatterIn(this), [text]);
    this.#keys.set(text, key);
    this.#cacheBytes += ENTRY_BYTES + text.length + key.length;
    return key;
  }
}

/**
 * The collator of the last `localeCompare`, with its arguments as JSON. A sort passes the same ones each time.
 *
 * @type {{ json: string, collator: Collator } | undefined}
 */
let last;

/** @type {(one: unknown, other: unknown, locales: unknown, options?: Options) => number} */
export function compareTexts(one, other, locales, options) {
  const json = locales === undefined && options === undefined ? "" : JSON.stringify([locales, options]);
  if (last?.json !== json) last = { json, collator: new Collator(locales, options) };
  return last.collator.compare(one, other);
}
