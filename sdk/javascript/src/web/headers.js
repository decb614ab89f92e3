// `Headers`. As on other servers, no names are forbidden.

import { allValues, compareNames, firstValue, removePairs, setPair } from "../header-pairs.js";
import { workerd } from "./dialect.js";
import { memoize } from "./memoize.js";
import { INTERNAL, defineInterface, definePairIterable, expectArguments, isObject, toByteString, toUsvString } from "./webidl.js";

/** @typedef {[string, string][]} Pairs Names are in lower case. Lists share their pairs, so a pair is never modified. */

/** Matches a header name or a method. */
export const TOKEN = /^[!#$%&'*+.^_`|~0-9A-Za-z-]+$/;
const PRINTABLE = /^[ -~]*$/;
/** The longest value in code units that `pairOf` retains, which bounds the memory of its cache. */
const RETAINED_VALUE_LENGTH_MAX = 256;
/** @type {Pairs} The placeholder until an instance gets its own list. */
const NO_PAIRS = [];
const { propertyIsEnumerable } = Object.prototype;

/**
 * Returns the pairs in the order in which they were added, without copying them.
 *
 * @type {(headers: Headers) => Pairs}
 */
export let pairsOfHeaders;

/**
 * Wraps valid pairs. Changes to the headers modify the list in place.
 *
 * @type {(pairs: Pairs, isImmutable?: boolean) => Headers}
 */
export let headersOfPairs;

/** @type {(headers: Headers) => Pairs} */
let sortedPairs;

/** @type {(value: object) => value is Headers} */
let isHeaders;

export class Headers {
  /** @type {Pairs} */
  #pairs = NO_PAIRS;
  /** @type {Pairs | undefined} */
  #sorted;
  #isImmutable = false;

  static {
    pairsOfHeaders = (headers) => headers.#pairs;
    headersOfPairs = (pairs, isImmutable = false) => {
      const headers = new Headers(INTERNAL);
      headers.#pairs = pairs;
      headers.#isImmutable = isImmutable;
      return headers;
    };
    sortedPairs = (headers) => (headers.#sorted ??= sortAndCombine(headers.#pairs));
    isHeaders = (value) => #pairs in value;
  }

  /** @param {unknown} [init] */
  constructor(init = undefined) {
    if (init !== INTERNAL) this.#pairs = init === undefined ? [] : pairsOfInit(init);
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  append(name, value) {
    if (value === undefined) expectArguments(arguments.length, 2);
    const pair = pairOf(fieldOf(name), value);
    if (this.#isImmutable) throw immutableError();
    this.#sorted = undefined;
    this.#pairs.push(pair);
  }

  /** @param {string} name */
  delete(name) {
    const key = fieldOf(name).name;
    if (this.#isImmutable) throw immutableError();
    this.#sorted = undefined;
    removePairs(this.#pairs, key);
  }

  /** @param {string} name */
  get(name) {
    return combinedValue(this.#pairs, fieldOf(name).name);
  }

  getSetCookie() {
    return allValues(this.#pairs, "set-cookie");
  }

  /** @param {string} name */
  has(name) {
    return firstValue(this.#pairs, fieldOf(name).name) !== undefined;
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  set(name, value) {
    if (value === undefined) expectArguments(arguments.length, 2);
    const pair = pairOf(fieldOf(name), value);
    if (this.#isImmutable) throw immutableError();
    this.#sorted = undefined;
    setPair(this.#pairs, pair);
  }
}

defineInterface(Headers, "Headers");
definePairIterable(Headers, "Headers", sortedPairs);

const OWN_ITERATOR = Reflect.get(Headers.prototype, Symbol.iterator);

const immutableError = () => new TypeError("these headers are immutable");

/**
 * Converts a `HeadersInit` to a new list.
 *
 * @param {any} init
 * @returns {Pairs}
 */
export function pairsOfInit(init) {
  if (typeof init !== "object" ? typeof init !== "function" : init === null) throw new TypeError("headers must be an object or a list of pairs");
  const iterate = init[Symbol.iterator];
  if (iterate === OWN_ITERATOR && isHeaders(init)) return pairsOfHeaders(init).slice();
  const pairs = [];
  if (iterate === undefined || iterate === null) {
    const keys = Reflect.ownKeys(init);
    for (let index = 0, key; (key = keys[index]) !== undefined; index++) {
      if (propertyIsEnumerable.call(init, key)) pairs.push(pairOf(fieldOf(key), init[key]));
    }
    return pairs;
  }
  for (const pair of init) {
    const items = Array.isArray(pair) || !isObject(pair) ? pair : [.../** @type {Iterable<unknown>} */ (pair)];
    if (!Array.isArray(items) || items.length !== 2) throw new TypeError("a header must be a pair of a name and a value");
    pairs.push(pairOf(fieldOf(items[0]), items[1]));
  }
  return pairs;
}

/**
 * Returns the values of a name, joined by commas, or null.
 *
 * @param {Pairs} pairs
 * @param {string} name
 */
export function combinedValue(pairs, name) {
  let value = null;
  for (let index = 0, pair; (pair = pairs[index]); index++) {
    if (pair[0] === name) value = value === null ? pair[1] : `${value}, ${pair[1]}`;
  }
  return value;
}

/**
 * Sorts by name, and combines the values of each name except for cookies.
 *
 * @param {Pairs} pairs
 */
function sortAndCombine(pairs) {
  const sorted = pairs.slice().sort(compareNames);
  /** @type {Pairs} */
  const combined = [];
  for (let index = 0, pair, last; (pair = sorted[index]); index++) {
    if (last?.[0] === pair[0] && pair[0] !== "set-cookie") combined[combined.length - 1] = [pair[0], `${last[1]}, ${pair[1]}`];
    else combined.push(pair);
    last = combined[combined.length - 1];
  }
  return combined;
}

/**
 * @typedef {object} Field
 * @property {string} name In lower case.
 * @property {[string, string]} latestPair Most headers get the same value in every message, which is then validated once.
 */

const fieldOf = memoize((given) => {
  if (!TOKEN.test(given)) throw new TypeError(`${JSON.stringify(given)} is not a valid header name`);
  const name = given.toLowerCase();
  return /** @type {Field} */ ({ name, latestPair: [name, ""] });
});

/** @type {(field: Field, value: unknown) => [string, string]} */
function pairOf(field, value) {
  if (field.latestPair[1] === value) return field.latestPair;
  /** @type {[string, string]} */
  const pair = [field.name, valueOf(`${value}`)];
  if (pair[1].length <= RETAINED_VALUE_LENGTH_MAX) field.latestPair = pair;
  return pair;
}

/** @param {string} text */
function valueOf(text) {
  if (PRINTABLE.test(text)) return text.trim();
  const value = (workerd ? toUsvString(text) : toByteString(text)).replace(/^[\t\n\r ]+|(?<![\t\n\r ])[\t\n\r ]+$/g, "");
  if (/[\0\r\n]/.test(value)) throw new TypeError("a header value must not contain a line break or a NUL");
  return value;
}
