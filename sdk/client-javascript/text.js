// Encodes text for headers and URLs. The platform's own errors do not name the argument at fault.

const NOT_LATIN_1 = /[\u0100-\uffff]/;

/**
 * Returns true for a value whose text is the same for all values of its kind.
 * @param {unknown} value
 */
export function lacksText(value) {
  return typeof value !== "string" && /^(undefined|null|NaN|\[object \w+\])$/.test(String(value));
}

/**
 * Returns the key that the option `idempotencyKey` gives. `false`, as from `retry && id`, gives none.
 * @param {string | false | null | undefined} option
 */
export function idempotencyKeyOf(option) {
  return option === false || option === null ? undefined : option;
}

/** @param {unknown} value */
function isSharedKey(value) {
  return typeof value === "boolean" || lacksText(value);
}

/**
 * Returns the headers for the options `headers` and `idempotencyKey`.
 * @param {ConstructorParameters<typeof Headers>[0]} given
 * @param {string} [idempotencyKey]
 */
export function toHeaders(given = {}, idempotencyKey) {
  const hasKey = idempotencyKey !== undefined;
  // All such calls would share one key, and only the first would run.
  if (hasKey && isSharedKey(idempotencyKey)) throw new TypeError(`idempotencyKey must be a string, not ${idempotencyKey}`);
  for (const [name, value] of Array.isArray(given) ? given : Object.entries(given)) {
    if (!hasKey && isSharedKey(value) && name.toLowerCase() === "idempotency-key") {
      throw new TypeError(`headers[${JSON.stringify(name)}] must be a string, not ${value}`);
    }
  }
  try {
    const headers = new Headers(given);
    if (hasKey) headers.set("idempotency-key", idempotencyKey);
    return headers;
  } catch (cause) {
    const source = Object(given);
    const entries = Symbol.iterator in source ? [...source] : Object.entries(source);
    const invalid = entries.find((entry) => NOT_LATIN_1.test(String(entry)));
    if (!invalid && !NOT_LATIN_1.test(idempotencyKey ?? "")) throw cause;
    // The message omits the value, which may be a credential.
    const option = invalid ? `headers[${JSON.stringify(invalid[0])}]` : "idempotencyKey";
    throw new TypeError(`${option} has a character that an HTTP header cannot carry: percent-encode it`, { cause });
  }
}

/**
 * @param {string} argument The name of the text, for the error.
 * @param {string} text
 */
export function percentEncode(argument, text) {
  try {
    return encodeURIComponent(text);
  } catch (cause) {
    throw cause instanceof URIError ? notUnicode(argument) : cause;
  }
}

/** @param {string} argument */
export const notUnicode = (argument) => new TypeError(`the ${argument} is not valid Unicode: it contains a lone surrogate`);
