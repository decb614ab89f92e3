// `Intl.NumberFormat`, `PluralRules` and `RelativeTimeFormat`.

/** @import { Options } from "./host.js" */

import { Service, decimalOf, formatterIn, formatterOf, partsOf, textOf, unsupportedRange } from "./host.js";

export class NumberFormat extends Service {
  #format = (/** @type {unknown} */ value) => textOf(formatterIn(this), [decimalOf(value)]);

  /**
   * @param {unknown} [locales]
   * @param {Options} [options]
   */
  constructor(locales, options) {
    super(formatterOf("number-format", locales, options));
  }

  get format() {
    return this.#format;
  }

  /** @param {unknown} value */
  formatToParts(value) {
    return partsOf(formatterIn(this), [decimalOf(value)]);
  }

  formatRange() {
    throw unsupportedRange("formatRange");
  }

  formatRangeToParts() {
    throw unsupportedRange("formatRangeToParts");
  }
}

/** @type {(value: unknown, locales: unknown, options?: Options) => string} */
export const formatNumber = (value, locales, options) => textOf(formatterOf("number-format", locales, options), [decimalOf(value)]);

export class PluralRules extends Service {
  /**
   * @param {unknown} [locales]
   * @param {Options} [options]
   */
  constructor(locales, options) {
    super(formatterOf("plural-rules", locales, options));
  }

  /** @param {unknown} value */
  select(value) {
    return textOf(formatterIn(this), [decimalOf(Number(value))]);
  }

  selectRange() {
    throw unsupportedRange("selectRange");
  }
}

export class RelativeTimeFormat extends Service {
  /**
   * @param {unknown} [locales]
   * @param {Options} [options]
   */
  constructor(locales, options) {
    super(formatterOf("relative-time-format", locales, options));
  }

  /**
   * @param {unknown} value
   * @param {string} unit
   */
  format(value, unit) {
    return textOf(formatterIn(this), [decimalOf(Number(value)), String(unit)]);
  }

  /**
   * @param {unknown} value
   * @param {string} unit
   */
  formatToParts(value, unit) {
    const parts = partsOf(formatterIn(this), [decimalOf(Number(value)), String(unit)]);
    return parts.map((part) => (part.type === "literal" ? part : { ...part, unit: String(unit).replace(/s$/, "") }));
  }
}
