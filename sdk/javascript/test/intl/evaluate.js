// Evaluates a case of `cases.js` with the `Intl` of whichever engine runs this module.

/** @typedef {{ service: string, locale: string, options: Record<string, any>, values: any[], method?: string }} Case */
/** @typedef {{ text?: string, parts?: { type: string, value: string }[], resolved?: Record<string, unknown>, error?: string }} Outcome */

/** @param {Case} input */
function run({ service, locale, options, values, method }) {
  // JSON cannot hold every number, so a number travels as `{ number: text }`.
  const inputs = values.map((value) => (value.number === undefined ? value : Number(value.number)));
  const [first, second] = inputs;
  if (method === "localeCompare") return { text: String(first.localeCompare(second, locale, options)) };
  if (method !== undefined) return { text: (service === "DateTimeFormat" ? new Date(first) : first)[method](locale, options) };
  // In tests, a bare `Intl` would be the SDK's.
  const formatter = new (Reflect.get(globalThis.Intl, service))(locale, options);
  const text = String((formatter.format ?? formatter.select ?? formatter.compare).apply(formatter, inputs));
  return { text, parts: formatter.formatToParts?.(...inputs), resolved: formatter.resolvedOptions() };
}

/**
 * @param {Case} input
 * @returns {Outcome}
 */
export function evaluate(input) {
  try {
    return run(input);
  } catch (error) {
    return { error: /** @type {Error} */ (error).name };
  }
}
