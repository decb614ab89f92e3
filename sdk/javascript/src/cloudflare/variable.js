// Wrangler variables that are not strings. They are stored as JSON, and an override must keep their type.

/** @type {Record<string, string | undefined>} */
const EXPECTED = { boolean: "true or false", number: "a number", array: "a JSON array", object: "a JSON object" };

/** @param {string} text */
function parse(text) {
  try {
    return /** @type {unknown} */ (JSON.parse(/^\s*(true|false)\s*$/i.test(text) ? text.toLowerCase() : text));
  } catch {
    return text;
  }
}

/** @param {unknown} value */
export function jsonType(value) {
  if (value === null) return "null";
  return Array.isArray(value) ? "array" : typeof value;
}

/**
 * The error omits `text`, which may be a secret.
 *
 * @param {string} name
 * @param {string} type The variable's type in the Wrangler file. A `null` there accepts any override.
 * @param {string} text
 */
export function parseVariable(name, type, text) {
  const value = parse(text);
  const expected = EXPECTED[type];
  if (expected === undefined || jsonType(value) === type) return value;
  throw new TypeError(`the configuration value or secret that overrides ${name} must be ${expected}, like vars.${name} in the Wrangler file`);
}
