// `structuredClone`. A value that is nested too deeply ends in the engine's RangeError.

/// <reference lib="es2024.arraybuffer" />

import { CLONE, expectArguments, isObject, toDictionary } from "./webidl.js";

/** @typedef {Map<object, unknown>} Copies The copy of each object so far. */

const ERRORS = new Map([AggregateError, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError].map((Class) => [Class.name, Class]));
const OBJECT_PROTOTYPE = Object.prototype;
const { getPrototypeOf, keys: keysOf } = Object;

/** @param {string} reason */
const cloneError = (reason) => new DOMException(reason, "DataCloneError");

/** @param {unknown} value */
const tagOf = (value) => OBJECT_PROTOTYPE.toString.call(value).slice("[object ".length, -1);

/**
 * @template T
 * @param {T} value
 * @param {{ transfer?: Iterable<unknown> }} [options]
 * @returns {T}
 */
export function structuredClone(value, options = undefined) {
  if (value === undefined) expectArguments(arguments.length, 1);
  if (options === undefined) return clone(value, new Map());
  const buffers = transferredBuffers(toDictionary(options).transfer);
  const copy = clone(value, new Map());
  for (const buffer of buffers) buffer.transfer();
  return copy;
}

/** @param {Iterable<unknown>} transfer */
function transferredBuffers(transfer = []) {
  if (!isObject(transfer)) throw new TypeError("transfer must be a list");
  /** @type {Set<ArrayBuffer>} */
  const buffers = new Set();
  for (const item of transfer) {
    if (!isObject(item)) throw new TypeError("transfer must contain only objects");
    if (!(item instanceof ArrayBuffer)) throw cloneError(`${tagOf(item)} cannot be transferred`);
    if (buffers.has(item) || item.detached) throw cloneError("an ArrayBuffer can be transferred only once");
    buffers.add(item);
  }
  return buffers;
}

/**
 * Arrays and plain objects take one stack frame per level, and their primitive members take no call.
 *
 * @param {any} value
 * @param {Copies} copies
 * @returns {any}
 */
function clone(value, copies) {
  if (typeof value !== "object" || value === null) {
    if (typeof value === "function" || typeof value === "symbol") throw cloneError(`a ${typeof value} cannot be cloned`);
    return value;
  }
  const known = copies.get(value);
  if (known !== undefined) return known;
  const isArray = Array.isArray(value);
  if (!isArray && getPrototypeOf(value) !== OBJECT_PROTOTYPE && tagOf(value) !== "Object") return cloneBuiltIn(value, copies);

  /** @type {any} */
  const copy = isArray ? [] : {};
  copies.set(value, copy);
  const keys = keysOf(value);
  for (let index = 0, key; (key = keys[index]) !== undefined; index++) {
    const member = value[key];
    const cloned = typeof member === "string" || typeof member === "number" ? member : clone(member, copies);
    if (key !== "__proto__") copy[key] = cloned;
    else Object.defineProperty(copy, key, { value: cloned, configurable: true, enumerable: true, writable: true });
  }
  if (isArray) copy.length = value.length;
  return copy;
}

/** @type {(value: any, copies: Copies) => unknown} */
function cloneBuiltIn(value, copies) {
  const tag = tagOf(value);
  const copy = shallowCopy(value, tag, copies);
  copies.set(value, copy);
  if (tag === "Map") for (const entry of [...Map.prototype.entries.call(value)]) copy.set(clone(entry[0], copies), clone(entry[1], copies));
  else if (tag === "Set") for (const member of [...Set.prototype.values.call(value)]) copy.add(clone(member, copies));
  else if (tag === "Error" || tag === "DOMException") copyErrorProperties(value, copy, copies);
  return copy;
}

/** @type {(value: any, tag: string, copies: Copies) => any} */
function shallowCopy(value, tag, copies) {
  switch (tag) {
    case "Map":
      return new Map();
    case "Set":
      return new Set();
    case "Date":
      return new Date(Date.prototype.getTime.call(value));
    case "RegExp":
      return new RegExp(value.source, value.flags);
    case "BigInt":
    case "Boolean":
    case "Number":
    case "String":
      return Object(value.valueOf());
    case "Error":
      return Reflect.construct(ERRORS.get(value.name) ?? Error, value.name === "AggregateError" ? [[]] : []);
    case "DOMException":
      return new DOMException(value.message, value.name);
    case "ArrayBuffer":
      return copyBuffer(value);
    case "SharedArrayBuffer":
      return value;
  }
  if (ArrayBuffer.isView(value)) {
    const buffer = clone(value.buffer, copies);
    return new (Reflect.get(globalThis, tag))(buffer, value.byteOffset, tag === "DataView" ? value.byteLength : Reflect.get(value, "length"));
  }
  if (CLONE in value) return value[CLONE]();
  throw cloneError(`${tag} cannot be cloned`);
}

/** @param {ArrayBuffer & { detached?: boolean, resizable?: boolean, maxByteLength?: number }} buffer */
function copyBuffer(buffer) {
  if (buffer.detached) throw cloneError("a detached ArrayBuffer cannot be cloned");
  if (!buffer.resizable) return buffer.slice(0);
  const copy = Reflect.construct(ArrayBuffer, [buffer.byteLength, { maxByteLength: buffer.maxByteLength }]);
  new Uint8Array(copy).set(new Uint8Array(buffer));
  return copy;
}

/** @type {(error: any, copy: Error, copies: Copies) => void} */
function copyErrorProperties(error, copy, copies) {
  const names = copy instanceof DOMException ? ["stack"] : ["message", "stack"];
  if (Object.hasOwn(error, "cause")) names.push("cause");
  if (copy instanceof AggregateError) names.push("errors");
  for (const name of names) Object.defineProperty(copy, name, { value: clone(error[name], copies), configurable: true, writable: true });
}
