// URL parameters, parsed without the size of `URLSearchParams`.

/**
 * Returns the first value of a parameter. A plus sign is a space, as in forms.
 *
 * @param {string} query Without the question mark.
 * @param {string} name
 * @param {() => Error} invalid Creates the error for text that is not percent-encoded UTF-8.
 */
export function parameterOf(query, name, invalid) {
  /** @param {string} text */
  function decoded(text) {
    try {
      return decodeURIComponent(text.replaceAll("+", " "));
    } catch {
      throw invalid();
    }
  }
  for (const pair of query.split("&")) {
    const [given = "", ...value] = pair.split("=");
    if (decoded(given) === name) return decoded(value.join("="));
  }
  return undefined;
}
