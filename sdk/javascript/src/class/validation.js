// Validates arguments with Standard Schema.

import { Invalid } from "../failure.js";

/** @typedef {import("./types.js").StandardResult} Result */

/** Maximum issues in one error message, which goes to the caller. */
const ISSUES_MAX = 5;

/**
 * @param {import("./types.js").StandardSchema} schema
 * @param {unknown} value
 * @returns {Result | Promise<Result>}
 */
function validateOne(schema, value) {
  const result = schema["~standard"].validate(value);
  if (value !== null) return result;
  // An undefined argument that precedes another one arrives as null.
  const retry = (/** @type {Result} */ first) => {
    if (!first.issues) return first;
    const second = schema["~standard"].validate(undefined);
    const choose = (/** @type {Result} */ other) => (other.issues ? first : other);
    return second instanceof Promise ? second.then(choose) : choose(second);
  };
  return result instanceof Promise ? result.then(retry) : retry(result);
}

/**
 * @param {string} name
 * @param {Result[]} results
 */
function outputsOf(name, results) {
  return results.map((result, index) => {
    if (!result.issues) return result.value;
    const problems = result.issues.slice(0, ISSUES_MAX).map(({ path = [], message }) => {
      const place = path.map((segment) => String(typeof segment === "object" ? segment.key : segment)).join(".");
      return place === "" ? message : `${place}: ${message}`;
    });
    throw new Invalid(`argument ${index + 1} of ${name} is not valid: ${problems.join("; ")}`);
  });
}

/**
 * Returns the schemas' outputs, or a promise of them if a schema is asynchronous.
 *
 * @param {string} name
 * @param {import("./types.js").StandardSchema[]} schemas
 * @param {unknown[]} values
 */
export function validate(name, schemas, values) {
  if (values.length > schemas.length) {
    const limit = `${schemas.length} argument${schemas.length === 1 ? "" : "s"}`;
    throw new Invalid(`${name} takes at most ${limit}, got ${values.length}. To pass an array, put it inside the array of arguments`);
  }
  const results = schemas.map((schema, index) => validateOne(schema, values[index]));
  if (!results.some((result) => result instanceof Promise)) return outputsOf(name, /** @type {Result[]} */ (results));
  return Promise.all(results).then((settled) => outputsOf(name, settled));
}
