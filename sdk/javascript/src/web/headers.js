// `Headers`. As on other servers, no names are forbidden.

import { defineInterface, definePairIterable, expectArguments, isObject, toByteString } from "./webidl.js";

/** @typedef {[string, string][]} Pairs */

/** Matches a header name or a method. */
export const TOKEN = /^[!#$%&'*+.^_`|~0-9A-Za-z-]+$/;

/**
 * Returns the pairs in the order in which they were added, without copying them.
 *
 * @type {(headers: Headers) => Pairs}
 */
export let pairsOfHeaders;

/**
 * Wraps pairs that the host has validated. Their names are in lower case.
 *
 * @type {(pairs: Pairs, isImmutable?: boolean) => Headers}
 */
export let headersOfPairs;

/** @type {(headers: Headers) => Headers} */
export let cloneHeaders;

/** @type {(headers: Headers) => Pairs} */
let sortedPairs;

export class Headers {
  /** @type {Pairs} */
  #pairs = [];
  /** @type {Pairs | undefined} */
  #sorted;
  #isImmutable = false;

  static {
    pairsOfHeaders = (headers) => headers.#pairs;
    headersOfPairs = (pairs, isImmutable = false) => {
      const headers = new Headers();
      [headers.#pairs, headers.#isImmutable] = [pairs, isImmutable];
      return headers;
    };
    cloneHeaders = (headers) => headersOfPairs([...headers.#pairs], headers.#isImmutable);
    sortedPairs = (headers) => (headers.#sorted ??= headers.#sort());
  }

  /** @param {unknown} [init] */
  constructor(init = undefined) {
    if (init === undefined) return;
    if (!isObject(init)) throw new TypeError("headers must be an object or a list of pairs");
    const iterate = Reflect.get(init, Symbol.iterator);
    if (iterate === undefined || iterate === null) {
      for (const key of Reflect.ownKeys(init)) {
        if (Object.getOwnPropertyDescriptor(init, key)?.enumerable) this.#pairs.push([nameOf(key), valueOf(Reflect.get(init, key))]);
      }
    } else if (#pairs in init && iterate === Reflect.get(Headers.prototype, "entries")) {
      this.#pairs = [...init.#pairs];
    } else {
      for (const pair of /** @type {Iterable<Iterable<unknown>>} */ (init)) {
        const items = isObject(pair) ? [...pair] : [];
        if (items.length !== 2) throw new TypeError("a header must be a pair of a name and a value");
        this.#pairs.push([nameOf(items[0]), valueOf(items[1])]);
      }
    }
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  append(name, value) {
    expectArguments(arguments.length, 2);
    this.#modify().push([nameOf(name), valueOf(value)]);
  }

  /** @param {string} name */
  delete(name) {
    const key = nameOf(name);
    this.#pairs = this.#modify().filter(([other]) => other !== key);
  }

  /** @param {string} name */
  get(name) {
    const values = this.#values(nameOf(name));
    return values.length > 0 ? values.join(", ") : null;
  }

  getSetCookie() {
    return this.#values("set-cookie");
  }

  /** @param {string} name */
  has(name) {
    return this.#values(nameOf(name)).length > 0;
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  set(name, value) {
    expectArguments(arguments.length, 2);
    const [key, text] = [nameOf(name), valueOf(value)];
    const first = this.#modify().findIndex(([other]) => other === key);
    if (first >= 0) this.#pairs = this.#pairs.filter(([other]) => other !== key);
    this.#pairs.splice(first < 0 ? this.#pairs.length : first, 0, [key, text]);
  }

  #modify() {
    if (this.#isImmutable) throw new TypeError("these headers are immutable");
    this.#sorted = undefined;
    return this.#pairs;
  }

  /** @param {string} key */
  #values(key) {
    return this.#pairs.filter(([name]) => name === key).map(([, value]) => value);
  }

  /**
   * Sorts by name, and combines the values of each name except for cookies.
   *
   * @returns {Pairs}
   */
  #sort() {
    return [...new Set(this.#pairs.map(([name]) => name))].sort().flatMap((name) => {
      const values = this.#values(name);
      return (name === "set-cookie" ? values : [values.join(", ")]).map((value) => /** @type {[string, string]} */ ([name, value]));
    });
  }
}

/** @param {unknown} name */
function nameOf(name) {
  const text = `${name}`;
  if (!TOKEN.test(text)) throw new TypeError(`${JSON.stringify(text)} is not a valid header name`);
  return text.toLowerCase();
}

/** @param {unknown} value */
function valueOf(value) {
  const text = toByteString(value).replace(/^[\t\n\r ]+|[\t\n\r ]+$/g, "");
  if (/[\0\r\n]/.test(text)) throw new TypeError("a header value must not contain a line break or a NUL");
  return text;
}

defineInterface(Headers, "Headers");
definePairIterable(Headers, "Headers", sortedPairs);
