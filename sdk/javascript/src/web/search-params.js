// `URLSearchParams`.

import { allValues, compareNames, firstValue, removePairs, setPair } from "../header-pairs.js";
import { parseUrlEncoded, serializeUrlEncoded } from "./url-encoded.js";
import { defineInterface, definePairIterable, expectArguments, isObject, toUsvString } from "./webidl.js";

/** @typedef {[string, string][]} Pairs */

/** @type {(params: URLSearchParams) => Pairs} */
let pairsOf;

/** @type {(params: URLSearchParams, search: string) => void} Follows a change of the URL. */
export let replaceQuery;

/** @type {(params: URLSearchParams) => string | undefined} Returns the query if it has changed since the last call. */
export let takeChangedQuery;

export class URLSearchParams {
  /** @type {Pairs} */
  #pairs;
  #hasChanged = false;

  static {
    pairsOf = (params) => params.#pairs;
    replaceQuery = (params, search) => {
      params.#pairs = parseQuery(search);
      params.#hasChanged = false;
    };
    takeChangedQuery = (params) => {
      if (!params.#hasChanged) return undefined;
      params.#hasChanged = false;
      return serializeUrlEncoded(params.#pairs);
    };
  }

  /** @param {unknown} [init] */
  constructor(init = "") {
    this.#pairs = typeof init === "string" || !isObject(init) ? parseQuery(toUsvString(init)) : pairsOfObject(init);
  }

  get size() {
    return this.#pairs.length;
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  append(name, value) {
    if (value === undefined) expectArguments(arguments.length, 2);
    this.#pairs.push([toUsvString(name), toUsvString(value)]);
    this.#hasChanged = true;
  }

  /**
   * @param {string} name
   * @param {string} [value]
   */
  delete(name, value = undefined) {
    if (name === undefined) expectArguments(arguments.length, 1);
    const key = toUsvString(name);
    const text = value === undefined ? undefined : toUsvString(value);
    if (text === undefined) removePairs(this.#pairs, key);
    else this.#pairs = this.#pairs.filter((pair) => pair[0] !== key || pair[1] !== text);
    this.#hasChanged = true;
  }

  /** @param {string} name */
  get(name) {
    if (name === undefined) expectArguments(arguments.length, 1);
    return firstValue(this.#pairs, toUsvString(name)) ?? null;
  }

  /** @param {string} name */
  getAll(name) {
    if (name === undefined) expectArguments(arguments.length, 1);
    return allValues(this.#pairs, toUsvString(name));
  }

  /**
   * @param {string} name
   * @param {string} [value]
   */
  has(name, value = undefined) {
    if (name === undefined) expectArguments(arguments.length, 1);
    const key = toUsvString(name);
    return value === undefined ? firstValue(this.#pairs, key) !== undefined : allValues(this.#pairs, key).includes(toUsvString(value));
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  set(name, value) {
    if (value === undefined) expectArguments(arguments.length, 2);
    setPair(this.#pairs, [toUsvString(name), toUsvString(value)]);
    this.#hasChanged = true;
  }

  sort() {
    this.#pairs.sort(compareNames);
    this.#hasChanged = true;
  }

  toString() {
    return serializeUrlEncoded(this.#pairs);
  }
}

/** @param {string} query */
const parseQuery = (query) => parseUrlEncoded(query[0] === "?" ? query.slice(1) : query);

/**
 * @param {any} init
 * @returns {Pairs}
 */
function pairsOfObject(init) {
  const iterate = init[Symbol.iterator];
  if (iterate === undefined || iterate === null) {
    // Two keys can differ only in their lone surrogates.
    const record = new Map();
    for (const key of Object.keys(init)) record.set(toUsvString(key), toUsvString(init[key]));
    return [...record];
  }
  return Array.from(init, (pair) => {
    const items = isObject(pair) ? [.../** @type {Iterable<unknown>} */ (pair)] : [];
    if (items.length !== 2) throw new TypeError("a parameter must be a pair of a name and a value");
    return [toUsvString(items[0]), toUsvString(items[1])];
  });
}

defineInterface(URLSearchParams, "URLSearchParams");
definePairIterable(URLSearchParams, "URLSearchParams", pairsOf);
