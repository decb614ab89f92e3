// The conversions and object layout that Web IDL prescribes for all interfaces.

/** The first argument with which the SDK calls constructors that are not public. */
export const INTERNAL = Symbol("internal");

/** The key of the method that copies a serializable object for `structuredClone`. */
export const CLONE = Symbol("clone");

/**
 * Gives a class its string tag, which survives minification, and makes its members enumerable.
 *
 * @param {Function} Class
 * @param {string} name
 */
export function defineInterface(Class, name) {
  for (const member of Object.getOwnPropertyNames(Class.prototype)) {
    if (member !== "constructor") Object.defineProperty(Class.prototype, member, { enumerable: true });
  }
  Object.defineProperty(Class, "name", { value: name });
  Object.defineProperty(Class.prototype, Symbol.toStringTag, { value: name, configurable: true });
}

/** @param {unknown} key */
export function expectInternal(key) {
  if (key !== INTERNAL) throw new TypeError("Illegal constructor");
}

/**
 * @param {number} given
 * @param {number} required
 */
export function expectArguments(given, required) {
  if (given < required) throw new TypeError(`expected at least ${required} argument(s), got ${given}`);
}

/**
 * @param {unknown} value
 * @returns {value is object}
 */
export const isObject = (value) => (typeof value === "object" && value !== null) || typeof value === "function";

/**
 * @template {object} T
 * @param {T | null | undefined} value
 * @returns {Partial<T>}
 */
export function toDictionary(value) {
  if (value !== undefined && value !== null && !isObject(value)) throw new TypeError("the options must be an object");
  return value ?? {};
}

/**
 * Converts to a string without lone surrogates.
 *
 * @param {unknown} value
 */
export const toUsvString = (value) => /** @type {string & { toWellFormed(): string }} */ (`${value}`).toWellFormed();

/** @param {unknown} value */
export function toByteString(value) {
  const text = `${value}`;
  if (/[\u0100-\uffff]/.test(text)) throw new TypeError(`${JSON.stringify(text)} has characters outside of Latin-1`);
  return text;
}

/**
 * @param {string} name
 * @param {unknown} value
 * @param {string[]} cases
 */
export function toEnum(name, value, cases) {
  const text = `${value}`;
  if (!cases.includes(text)) throw new TypeError(`${name} must be one of ${cases.join(", ")}, got ${text}`);
  return text;
}

/**
 * Returns a view of the bytes of an `ArrayBuffer` or of a view, and undefined for other values.
 *
 * @param {unknown} value
 */
export function viewOf(value) {
  if (!ArrayBuffer.isView(value) && !(value instanceof ArrayBuffer)) return undefined;
  // A detached buffer has no length, and cannot be viewed.
  if (value.byteLength === 0) return new Uint8Array();
  return value instanceof ArrayBuffer ? new Uint8Array(value) : new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
}

/**
 * Adds `entries`, `keys`, `values`, `forEach` and iteration to a class. They see changes made during the iteration.
 *
 * @template T
 * @param {{ prototype: T }} Class
 * @param {string} name
 * @param {(object: T) => [string, unknown][]} pairsOf
 */
export function definePairIterable(Class, name, pairsOf) {
  class PairIterator {
    #object;
    #column;
    #index = 0;

    /**
     * @param {T} object
     * @param {0 | 1 | undefined} column Undefined for whole pairs.
     */
    constructor(object, column) {
      this.#object = object;
      this.#column = column;
    }

    next() {
      const pair = pairsOf(this.#object)[this.#index];
      if (pair === undefined) return { value: undefined, done: true };
      this.#index++;
      return { value: this.#column === undefined ? [pair[0], pair[1]] : pair[this.#column], done: false };
    }
  }
  defineInterface(PairIterator, `${name} Iterator`);
  const iteratorPrototype = Object.getPrototypeOf(Object.getPrototypeOf([][Symbol.iterator]()));
  Object.setPrototypeOf(PairIterator.prototype, iteratorPrototype);
  Reflect.deleteProperty(PairIterator.prototype, "constructor");

  /** @param {0 | 1} [column] */
  const iterating = (column) =>
    /** @this {T} */
    function () {
      return new PairIterator(this, column);
    };
  /**
   * @this {T}
   * @param {Function} visit
   * @param {unknown} [self]
   */
  function forEach(visit, self = undefined) {
    if (typeof visit !== "function") throw new TypeError("forEach expects a function");
    for (let index = 0, pair; (pair = pairsOf(this)[index]); index++) visit.call(self, pair[1], pair[0], this);
  }
  const entries = iterating();
  Object.assign(/** @type {object} */ (Class.prototype), { entries, keys: iterating(0), values: iterating(1), forEach });
  Object.defineProperty(Class.prototype, Symbol.iterator, { value: entries, configurable: true, writable: true });
}
