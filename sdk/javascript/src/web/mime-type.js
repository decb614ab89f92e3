// The Fetch standard's reading of `content-type`.

import { workerd } from "./dialect.js";
import { TOKEN } from "./headers.js";

/** The values of a header. A comma in quotes does not separate them. */
const VALUE = /(?:"(?:[^"\\]|\\.?)*"?|[^,"])+/g;
const ESSENCE = /^[\t ]*([^/;]*)\/([^;]*?)[\t ]*(?:;|$)/;
const PARAMETER = /;[\t ]*([^;=]*)(?:=(?:"((?:[^"\\]|\\.?)*)[^;]*|([^;]*)))?/g;

/** @param {string} text */
function parse(text) {
  const [, type = "", subtype = ""] = ESSENCE.exec(text) ?? [];
  if (!TOKEN.test(type) || !TOKEN.test(subtype)) return undefined;
  /** @type {Map<string, string>} */
  const parameters = new Map();
  for (const [, given = "", quoted, plain] of text.matchAll(PARAMETER)) {
    const name = given.toLowerCase();
    const value = quoted?.replace(/\\(.)/g, "$1") ?? (plain?.trimEnd() || undefined);
    if (value !== undefined && TOKEN.test(name) && !parameters.has(name)) parameters.set(name, value);
  }
  return { essence: `${type}/${subtype}`.toLowerCase(), parameters };
}

/**
 * Returns the last valid type in its normal form, or the empty string. Values such as a form's boundary keep their case.
 *
 * @param {string} header
 */
export function mimeTypeOf(header) {
  /** @type {ReturnType<typeof parse>} */
  let result;
  for (const type of (header.match(VALUE) ?? []).map(parse)) {
    if (type === undefined || type.essence === "*/*") continue;
    const charset = type.essence === result?.essence ? result.parameters.get("charset") : undefined;
    if (charset !== undefined && !type.parameters.has("charset")) type.parameters.set("charset", charset);
    result = type;
  }
  if (result === undefined) return "";
  return result.essence + Array.from(result.parameters, serializeParameter).join("");
}

/** @param {[string, string]} parameter */
function serializeParameter([name, value]) {
  const separator = workerd && name === "boundary" ? "; " : ";";
  return `${separator}${name}=${TOKEN.test(value) ? value : `"${value.replace(/["\\]/g, "\\$&")}"`}`;
}
