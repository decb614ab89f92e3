// Finds the parts of a value that would not come back from JSON as they were.

import { NESTING_MAX } from "../nesting.js";

/** The problem of a value that exceeds `NESTING_MAX`. */
export const TOO_DEEP = "too deep";

const { getPrototypeOf, prototype: OBJECT } = Object;

/** @type {Record<string, string>} */
const ADVICE = {
  Date: "convert it with getTime() or toISOString()",
  Map: "convert it with Object.fromEntries()",
  Set: "convert it to an array",
  Promise: "await it",
  BigInt: "convert it to a number or a string",
  Uint8Array: "convert it to Base64, or store it with state.setBytes()",
};

/**
 * The fast check: returns whether a value has only plain objects, arrays and JSON's primitives.
 *
 * @param {unknown} value
 * @param {number} levels The deepest nesting to accept. A cycle exceeds it.
 * @returns {boolean}
 */
export function isPlain(value, levels) {
  if (typeof value !== "object") return typeof value === "string" || typeof value === "boolean" || value === undefined || Number.isFinite(value);
  if (value === null) return true;
  if (levels === 0 || "toJSON" in value) return false;
  const parts = Array.isArray(value) ? value : getPrototypeOf(value) === OBJECT ? Object.values(value) : undefined;
  if (parts === undefined) return false;
  for (let index = parts.length; index-- > 0; ) {
    const part = parts[index];
    if (typeof part !== "string" && !(typeof part === "number" && part - part === 0) && !isPlain(part, levels - 1)) return false;
  }
  return true;
}

/**
 * Returns whether an object inherits members. Without any, it has no #private field that code could miss.
 *
 * @param {object} object
 * @returns {boolean}
 */
function hasMembers(object) {
  const prototype = getPrototypeOf(object);
  if (prototype === null || prototype === OBJECT) return false;
  return Reflect.ownKeys(prototype).some((name) => name !== "constructor") || hasMembers(prototype);
}

/**
 * Describes how JSON would change a value, apart from its parts.
 *
 * @param {unknown} value
 * @returns {string | undefined}
 */
function problemOf(value) {
  if (typeof value === "number") return Number.isFinite(value) ? undefined : `${value}: use a finite number or null`;
  if (value === null || value === undefined || typeof value === "string" || typeof value === "boolean") return undefined;
  const tag = Object.prototype.toString.call(value).slice(8, -1);
  if (tag in ADVICE) return `of type ${tag}: ${ADVICE[tag]}`;
  const type = `of type ${getPrototypeOf(value)?.constructor?.name?.replace(/^_/, "") || "Object"}`;
  if (value instanceof Error) return `${type}, which loses its message: copy the fields that you need`;
  if (typeof Object(value).toJSON === "function") return `${type}, which comes back as the result of toJSON(): call that yourself`;
  if (tag !== "Object" && tag !== "Array") return `of type ${tag}: use plain objects, arrays, strings, numbers, booleans and null`;
  if (tag === "Object" && hasMembers(value)) return `${type}, which loses its methods and #private fields: copy it to a plain object`;
  return undefined;
}

/**
 * Returns the first part of a value that JSON would lose or change.
 *
 * @param {unknown} value
 * @param {string} [path]
 * @param {unknown[]} [parents]
 * @returns {{ path: string, problem: string } | undefined}
 */
export function findChange(value, path = "", parents = []) {
  if (value === undefined && path === "") return { path, problem: "undefined: use null" };
  const problem = parents.includes(value) ? "a circular reference" : problemOf(value);
  if (problem !== undefined) return { path, problem };
  if (typeof value !== "object" || value === null) return undefined;
  if (parents.push(value) > NESTING_MAX) return { path, problem: TOO_DEEP };
  for (const [name, part] of Object.entries(value)) {
    const change = findChange(part, Array.isArray(value) ? `${path}[${name}]` : `${path}.${name}`, parents);
    if (change !== undefined) return change;
  }
  parents.pop();
  return undefined;
}
