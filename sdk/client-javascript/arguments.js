// Encodes a method's arguments as a JSON array, and rejects the values that `JSON.stringify` would silently change.

/**
 * @param {string} method
 * @param {unknown[]} values
 */
export function encodeArguments(method, values) {
  if (values.every(isPlainPrimitive)) return JSON.stringify(values);
  // JSON would turn an omitted optional argument into `null`, which does not select the parameter's default.
  let count = values.length;
  while (count > 0 && values[count - 1] === undefined) count--;
  const encoded = values.slice(0, count).map((argument, index) => {
    const text = JSON.stringify(argument, (property, value) => {
      const problem = describeNonJson(value);
      if (problem === undefined) return value;
      throw new TypeError(`argument ${index + 1} of ${method} is not JSON: ${property ? `"${property}"` : "it"} is ${problem}`);
    });
    return text ?? "null";
  });
  return `[${encoded.join(",")}]`;
}

/** @param {unknown} value */
const isPlainPrimitive = (value) => typeof value === "string" || Number.isFinite(value) || typeof value === "boolean" || value === null;

/** @param {unknown} value */
function describeNonJson(value) {
  if (isPlainPrimitive(value) || value === undefined || Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype) return undefined;
  if (typeof value === "bigint") return "a BigInt; pass a number or a string";
  if (typeof value === "function" || typeof value === "symbol") return `a ${typeof value}`;
  if (typeof value === "number" && !Number.isFinite(value)) return String(value);
  if (value instanceof Promise) return "a promise; await it first";
  if (value instanceof Map) return "a Map; pass Object.fromEntries(map)";
  if (value instanceof Set) return "a Set; pass [...set]";
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value) || value instanceof Blob) {
    return "binary data; pass Base64, or send it through a socket";
  }
  return undefined;
}
