// Structured clone as JSON text, for stored values, attachments and RPC. This is a storage format: only extend it.
//
// JSON values represent themselves, so that operators can read and edit them with SQL. Any other value is
// `{"$": TYPE, "v": CONTENT}`. An object that occurs again is a `Reference` to its position in a pre-order traversal.

/// <reference lib="esnext.typedarrays" />
/// <reference path="../wasi.d.ts" />
/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { exactJson } from "#engine";

import { NESTING_MAX, tooDeep } from "../nesting.js";

/** @typedef {{ positions: Map<object, number>, rejectsInstances: boolean, levelsLeft: number }} Encoding */

/** A message has its values in a list in its head. */
const MESSAGE_LEVELS = 2;
/** The errors that keep their class. */
export const ERROR_NAMES = ["AggregateError", "Error", "EvalError", "RangeError", "ReferenceError", "SyntaxError", "TypeError", "URIError"];
/** The properties of an error that are not among its fields. */
const ERROR_BASICS = ["message", "name", "stack"];
const { keepsErrorProperties } = manifest.compatibility;

/** @type {(type: string, content?: unknown) => object} */
const tagged = (type, content) => ({ $: type, v: content });

/** @param {string} type */
function notCloneable(type) {
  const message = `Could not serialize object of type "${type}". Shardloom stores and sends only structured-cloneable data, and no functions, streams or stubs.`;
  return new DOMException(message, "DataCloneError");
}

/**
 * Returns whether a value is a primitive that JSON keeps as it is.
 *
 * @param {unknown} value
 */
function isJsonPrimitive(value) {
  if (typeof value === "number") return value - value === 0 && (value !== 0 || 1 / value > 0);
  return typeof value === "string" || typeof value === "boolean" || value === null;
}

/**
 * A search stops at each occurrence of its first character, so the first one rules out most texts without stopping at quotes.
 *
 * @param {string} text
 */
const mayHaveTypeKey = (text) => text.includes("$") && text.includes('"$"');

/**
 * Serializes most values without walking them in JavaScript, and returns undefined for the others.
 *
 * @param {unknown} value
 */
export function serializePlain(value) {
  const text = exactJson(value);
  return typeof value === "object" && text !== undefined && (mayHaveTypeKey(text) || text.includes('__proto__"')) ? undefined : text;
}

/**
 * @param {unknown} value
 * @param {"storage" | "rpc"} [purpose] Storage keeps the fields of a class instance, but RPC rejects it.
 */
export function serialize(value, purpose = "storage") {
  const text = serializePlain(value);
  if (text !== undefined) return text;
  const isRpc = purpose === "rpc";
  return JSON.stringify(encode(value, { positions: new Map(), rejectsInstances: isRpc, levelsLeft: NESTING_MAX + (isRpc ? MESSAGE_LEVELS : 0) }));
}

/** @param {string} text */
export function deserialize(text) {
  const parsed = JSON.parse(text);
  return mayHaveTypeKey(text) ? decode(parsed, []) : parsed;
}

/** @param {unknown} value Anything but an object. */
function encodePrimitive(value) {
  if (isJsonPrimitive(value)) return value;
  if (typeof value === "number") return tagged("number", value === 0 ? "-0" : String(value));
  if (value === undefined) return tagged("undefined");
  if (typeof value === "bigint") return tagged("bigint", String(value));
  throw notCloneable(typeof value);
}

/** @type {(value: unknown, encoding: Encoding) => unknown} */
function encode(value, encoding) {
  if (typeof value !== "object" || value === null) return encodePrimitive(value);
  const { positions } = encoding;
  const position = positions.get(value);
  if (position !== undefined) return tagged("Reference", position);
  positions.set(value, positions.size);
  if (encoding.levelsLeft-- === 0) throw tooDeep("the value");
  let encoded;
  if (Array.isArray(value)) {
    encoded = encodeArray(value, encoding);
  } else {
    const prototype = Object.getPrototypeOf(value);
    encoded = prototype === Object.prototype ? encodeFields(value, encoding) : encodeInstance(value, encoding);
  }
  encoding.levelsLeft++;
  return encoded;
}

/**
 * Encodes the elements of a new array in place. Most are strings and ordinary numbers, which need no call.
 *
 * @type {(items: unknown[], encoding: Encoding) => unknown[]}
 */
function encodeItems(items, encoding) {
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    if (typeof item !== "string" && !(typeof item === "number" && item / item === 1)) items[index] = encode(item, encoding);
  }
  return items;
}

/** @type {(entries: unknown[][], encoding: Encoding) => unknown[][]} */
function encodeEntries(entries, encoding) {
  for (const entry of entries) encodeItems(entry, encoding);
  return entries;
}

/**
 * Returns whether an array has no holes and no other properties.
 *
 * @param {unknown[]} array
 * @param {number} propertyCount
 */
function isDense(array, propertyCount) {
  // `includes` finds a hole too, and is much faster than listing the keys.
  return propertyCount === array.length && (!array.includes(undefined) || Object.keys(array).at(-1) === String(array.length - 1));
}

/** @type {(array: unknown[], encoding: Encoding) => unknown} */
function encodeArray(array, encoding) {
  const items = Object.values(array);
  return isDense(array, items.length) ? encodeItems(items, encoding) : tagged("Array", [array.length, encodeEntries(Object.entries(array), encoding)]);
}

/** @type {(object: object, encoding: Encoding) => unknown} */
function encodeFields(object, encoding) {
  if (Object.hasOwn(object, "$") || Object.hasOwn(object, "__proto__")) return tagged("Object", encodeEntries(Object.entries(object), encoding));
  /** @type {Record<string, unknown>} */
  const fields = { ...object };
  const keys = Object.keys(fields);
  for (let index = 0; index < keys.length; index++) {
    const key = /** @type {string} */ (keys[index]);
    const field = fields[key];
    if (typeof field !== "string" && !(typeof field === "number" && field / field === 1)) fields[key] = encode(field, encoding);
  }
  return fields;
}

/** @type {(value: object, encoding: Encoding) => unknown} */
function encodeInstance(value, encoding) {
  if (value instanceof Date) return tagged("Date", encode(value.getTime(), encoding));
  if (value instanceof RegExp) return tagged("RegExp", [value.source, value.flags]);
  if (value instanceof Map) return tagged("Map", encodeEntries(Array.from(value, (entry) => [entry[0], entry[1]]), encoding));
  if (value instanceof Set) return tagged("Set", encodeItems([...value], encoding));
  if (value instanceof ArrayBuffer) return tagged("ArrayBuffer", new Uint8Array(value).toBase64());
  if (value instanceof DOMException) return tagged("DOMException", [value.message, value.name]);
  if (value instanceof Error) return encodeError(value, encoding);
  if ([Boolean, Number, String, BigInt].some((Class) => value instanceof Class)) return tagged("Boxed", encode(value.valueOf(), encoding));
  const type = Object.prototype.toString.call(value).slice(8, -1);
  if (ArrayBuffer.isView(value)) return tagged("View", [type, encode(value.buffer, encoding), value.byteOffset, value.byteLength]);
  if (type !== "Object") throw notCloneable(type);
  if (encoding.rejectsInstances) throw notCloneable(value.constructor?.name ?? "Object without a prototype");
  return encodeFields(value, encoding);
}

/** @type {(error: Error, encoding: Encoding) => unknown} */
function encodeError(error, encoding) {
  const keys = Object.getOwnPropertyNames(error).filter((key) => (keepsErrorProperties ? !ERROR_BASICS.includes(key) : key === "cause"));
  const name = String(error.name);
  const keepsName = keepsErrorProperties || (ERROR_NAMES.includes(name) && name !== "AggregateError");
  return tagged("Error", [keepsName ? name : "Error", String(error.message), encodeEntries(keys.map((key) => [key, Reflect.get(error, key)]), encoding)]);
}

/** @type {(name: string, message: string) => Error} */
export function createError(name, message) {
  const error = new Error(message);
  return ERROR_NAMES.includes(name) ? Object.setPrototypeOf(error, Reflect.get(globalThis, name).prototype) : Object.assign(error, { name });
}

/**
 * @param {any} node Parsed JSON, which is modified.
 * @param {unknown[]} objects The objects so far, by position.
 * @returns {any}
 */
function decode(node, objects) {
  if (typeof node !== "object" || node === null) return node;
  if (node.$ === undefined) {
    objects.push(node);
    const keys = Array.isArray(node) ? undefined : Object.keys(node);
    const { length } = keys ?? node;
    for (let index = 0; index < length; index++) {
      const key = keys?.[index] ?? index;
      if (typeof node[key] === "object") node[key] = decode(node[key], objects);
    }
    return node;
  }
  const { $: type, v: content } = node;
  if (type === "undefined") return undefined;
  if (type === "number") return Number(content);
  if (type === "bigint") return BigInt(content);
  if (type === "Reference") return objects[content];

  // A view precedes its buffer, and a container can contain itself.
  const position = objects.push(undefined) - 1;
  const object = (objects[position] = create(type, content, objects));
  if (object instanceof Map) for (const [key, value] of content) object.set(decode(key, objects), decode(value, objects));
  if (object instanceof Set) for (const item of content) object.add(decode(item, objects));
  if (type === "Object") decodeFields(object, content, objects);
  if (type === "Array" || type === "Error") decodeFields(object, content.at(-1), objects);
  return object;
}

/** @type {(object: object, entries: [string, unknown][], objects: unknown[]) => void} */
function decodeFields(object, entries, objects) {
  for (const [key, node] of entries) {
    const enumerable = keepsErrorProperties || !(object instanceof Error && key === "cause");
    Object.defineProperty(object, key, { value: decode(node, objects), enumerable, writable: true, configurable: true });
  }
}

/**
 * Creates an object without its fields or elements.
 *
 * @type {(type: string, content: any, objects: unknown[]) => object}
 */
function create(type, content, objects) {
  switch (type) {
    case "Object":
      return {};
    case "Array":
      return new Array(content[0]);
    case "Map":
      return new Map();
    case "Set":
      return new Set();
    case "Date":
      return new Date(decode(content, objects));
    case "RegExp":
      return new RegExp(content[0], content[1]);
    case "Boxed":
      return Object(decode(content, objects));
    case "ArrayBuffer":
      return Uint8Array.fromBase64(content).buffer;
    case "View": {
      const [name, buffer, offset, bytes] = content;
      const View = Reflect.get(globalThis, name);
      return new View(decode(buffer, objects), offset, bytes / (View.BYTES_PER_ELEMENT ?? 1));
    }
    case "DOMException":
      return new DOMException(content[0], content[1]);
    case "Error":
      return createError(content[0], content[1]);
    default:
      throw new Error(`a stored value has the unknown type ${JSON.stringify(type)}: the JSON key "$" is reserved`);
  }
}
