// Finds the parts of a value that would not come back from JSON as they were. The value must have no cycle outside of `toJSON`.

const { getPrototypeOf, prototype: OBJECT } = Object;

/**
 * The fast check: returns whether a value has only plain objects, arrays and JSON's primitives.
 *
 * @param {unknown} value
 * @returns {boolean}
 */
export function isPlain(value) {
  if (typeof value !== "object") return typeof value === "string" || typeof value === "boolean" || value === undefined || Number.isFinite(value);
  if (value === null) return true;
  if ("toJSON" in value) return false;
  const parts = Array.isArray(value) ? value : getPrototypeOf(value) === OBJECT ? Object.values(value) : undefined;
  if (parts === undefined) return false;
  for (let index = parts.length; index-- > 0; ) {
    const part = parts[index];
    if (typeof part !== "string" && !(typeof part === "number" && part - part === 0) && !isPlain(part)) return false;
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
 * @param {unknown} value
 * @param {string} path
 * @returns {{ path: string, problem: string } | undefined}
 */
export function findChange(value, path) {
  if (typeof value !== "object" || value === null) return isPlain(value) ? undefined : { path, problem: `a ${typeof value} that JSON omits or changes` };
  const type = `of type ${getPrototypeOf(value)?.constructor?.name?.replace(/^_/, "") || "Object"}`;
  if (ArrayBuffer.isView(value)) return { path, problem: `${type}: convert it to Base64, or store it with state.setBytes()` };
  if (value instanceof Error) return { path, problem: `${type}, which loses its message: copy the fields that you need` };
  if (typeof Object(value).toJSON === "function") return { path, problem: `${type}, which comes back as the result of toJSON(): call that yourself` };
  if (!Array.isArray(value) && hasMembers(value)) return { path, problem: `${type}, which loses its methods and #private fields: copy it to a plain object` };
  for (const [name, part] of Object.entries(value)) {
    const change = findChange(part, Array.isArray(value) ? `${path}[${name}]` : `${path}.${name}`);
    if (change !== undefined) return change;
  }
  return undefined;
}
