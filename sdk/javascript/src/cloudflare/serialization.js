// Structured clone as JSON text, for stored values, attachments and RPC. This is a storage format: only extend it.
//
// JSON values represent themselves, so that operators can read and edit them with SQL. Any other value is
// `{"$": TYPE, "v": CONTENT}`. An object that occurs again is a `Reference` to its position in a pre-order traversal.

/// <reference lib="esnext.typedarrays" />
/// <reference path="../engine.d.ts" />

/** @typedef {{ positions: Map<object, number>, rejectsInstances: boolean }} Encoding */

const ERRORS = ["Error", "EvalError", "RangeError", "ReferenceError", "SyntaxError", "TypeError", "URIError"];

/** @type {(type: string, content?: unknown) => object} */
const tagged = (type, content) => ({ $: type, v: content });

/** @param {string} type */
function notCloneable(type) {
  const message = `Could not serialize object of type "${type}". Shardloom stores and sends only structured-cloneable data, and no functions, streams or stubs.`;
  return new DOMException(message, "DataCloneError");
}

/**
 * @param {unknown} value
 * @param {"storage" | "rpc"} [purpose] Storage keeps the fields of a class instance, but RPC rejects it.
 */
export function serialize(value, purpose = "storage") {
  return JSON.stringify(encode(value, { positions: new Map(), rejectsInstances: purpose === "rpc" }));
}

/** @param {string} text */
export function deserialize(text) {
  const parsed = JSON.parse(text);
  return text.includes('"$"') ? decode(parsed, []) : parsed;
}

/** @type {(value: unknown, encoding: Encoding) => unknown} */
function encode(value, encoding) {
  if (typeof value === "string" || typeof value === "boolean" || value === null) return value;
  if (Object.is(value, -0)) return tagged("number", "-0");
  if (typeof value === "number") return Number.isFinite(value) ? value : tagged("number", String(value));
  if (value === undefined) return tagged("undefined");
  if (typeof value === "bigint") return tagged("bigint", String(value));
  if (typeof value !== "object") throw notCloneable(typeof value);

  const position = encoding.positions.get(value);
  if (position !== undefined) return tagged("Reference", position);
  encoding.positions.set(value, encoding.positions.size);
  if (Array.isArray(value)) return encodeArray(value, encoding);
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null ? encodeFields(value, encoding) : encodeInstance(value, encoding);
}

/** @type {(entries: [unknown, unknown][], encoding: Encoding) => unknown[][]} */
const encodeEntries = (entries, encoding) => entries.map(([key, value]) => [encode(key, encoding), encode(value, encoding)]);

/** @type {(array: unknown[], encoding: Encoding) => unknown} */
function encodeArray(array, encoding) {
  const keys = Object.keys(array);
  const isDense = keys.length === array.length && (keys.length === 0 || keys.at(-1) === String(array.length - 1));
  if (isDense) return Array.from(array, (item) => encode(item, encoding));
  return tagged("Array", [array.length, encodeEntries(Object.entries(array), encoding)]);
}

/** @type {(object: object, encoding: Encoding) => unknown} */
function encodeFields(object, encoding) {
  if (Object.hasOwn(object, "$") || Object.hasOwn(object, "__proto__")) return tagged("Object", encodeEntries(Object.entries(object), encoding));
  /** @type {Record<string, unknown>} */
  const fields = {};
  for (const key of Object.keys(object)) fields[key] = encode(Reflect.get(object, key), encoding);
  return fields;
}

/** @type {(value: object, encoding: Encoding) => unknown} */
function encodeInstance(value, encoding) {
  if (value instanceof Date) return tagged("Date", encode(value.getTime(), encoding));
  if (value instanceof RegExp) return tagged("RegExp", [value.source, value.flags]);
  if (value instanceof Map) return tagged("Map", encodeEntries([...value], encoding));
  if (value instanceof Set) return tagged("Set", Array.from(value, (item) => encode(item, encoding)));
  if (value instanceof ArrayBuffer) return tagged("ArrayBuffer", new Uint8Array(value).toBase64());
  if (value instanceof DOMException) return tagged("DOMException", [value.message, value.name]);
  if (value instanceof Error) return encodeError(value, encoding);
  if ([Boolean, Number, String, BigInt].some((Class) => value instanceof Class)) return tagged("Boxed", encode(value.valueOf(), encoding));
  const type = Object.prototype.toString.call(value).slice(8, -1);
  if (ArrayBuffer.isView(value)) return tagged("View", [type, encode(value.buffer, encoding), value.byteOffset, value.byteLength]);
  if (type !== "Object") throw notCloneable(type);
  if (encoding.rejectsInstances) throw notCloneable(value.constructor?.name);
  return encodeFields(value, encoding);
}

/** @type {(error: Error, encoding: Encoding) => unknown} */
function encodeError(error, encoding) {
  const entries = Object.entries(error);
  if ("cause" in error) entries.push(["cause", error.cause]);
  return tagged("Error", [String(error.name), String(error.message), encodeEntries(entries, encoding)]);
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
    for (const key of Object.keys(node)) node[key] = decode(node[key], objects);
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
    const enumerable = !(object instanceof Error && key === "cause");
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
    case "Error": {
      const [name, message] = content;
      return ERRORS.includes(name) ? Reflect.get(globalThis, name)(message) : Object.assign(new Error(message), { name });
    }
    default:
      throw new Error(`a stored value has the unknown type ${JSON.stringify(type)}: the JSON key "$" is reserved`);
  }
}
