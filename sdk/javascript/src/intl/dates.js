// `Intl.DateTimeFormat`, and the `toLocale…String` methods of dates.

/** @import { Formatter } from "shardloom:shard/intl@0.1.0" */
/** @import { Options } from "./host.js" */

import { Service, formatterIn, formatterOf, partsOf, textOf, unsupportedRange } from "./host.js";

const DATE_FIELDS = ["weekday", "year", "month", "day"];
const TIME_FIELDS = ["dayPeriod", "hour", "minute", "second", "fractionalSecondDigits"];
const DATE = { year: "numeric", month: "numeric", day: "numeric" };
const TIME = { hour: "numeric", minute: "numeric", second: "numeric" };
/** For each method: the options that replace its defaults, those defaults, and the style that it rejects. */
const METHODS = {
  toLocaleString: { fields: [...DATE_FIELDS, ...TIME_FIELDS, "dateStyle", "timeStyle"], defaults: { ...DATE, ...TIME }, rejected: "" },
  toLocaleDateString: { fields: [...DATE_FIELDS, "dateStyle"], defaults: DATE, rejected: "timeStyle" },
  toLocaleTimeString: { fields: [...TIME_FIELDS, "timeStyle"], defaults: TIME, rejected: "dateStyle" },
};

/** @param {unknown} date */
const millisecondsOf = (date = Date.now()) => [String(new Date(Number(date)).getTime())];

/**
 * As in V8, a plain space replaces the narrow one of CLDR.
 *
 * @param {string} text
 */
const withPlainSpaces = (text) => text.replaceAll("\u202f", " ");

/** @type {(formatter: Formatter, date: unknown) => string} */
const dateText = (formatter, date) => withPlainSpaces(textOf(formatter, millisecondsOf(date)));

export class DateTimeFormat extends Service {
  #format = (/** @type {unknown} */ date) => dateText(formatterIn(this), date);

  /**
   * @param {unknown} [locales]
   * @param {Options} [options]
   */
  constructor(locales, options) {
    super(formatterOf("date-time-format", locales, options));
  }

  get format() {
    return this.#format;
  }

  /** @param {unknown} [date] */
  formatToParts(date) {
    return partsOf(formatterIn(this), millisecondsOf(date)).map(({ type, value }) => ({ type, value: withPlainSpaces(value) }));
  }

  formatRange() {
    throw unsupportedRange("formatRange");
  }

  formatRangeToParts() {
    throw unsupportedRange("formatRangeToParts");
  }
}

/**
 * @param {Date} date
 * @param {keyof typeof METHODS} method
 * @param {unknown} locales
 * @param {Options} options
 */
export function formatDate(date, method, locales, options = {}) {
  if (Number.isNaN(date.getTime())) return "Invalid Date";
  const { fields, defaults, rejected } = METHODS[method];
  if (options[rejected] !== undefined) throw new TypeError(`${method} does not accept ${rejected}`);
  const hasFields = fields.some((name) => options[name] !== undefined);
  return dateText(formatterOf("date-time-format", locales, hasFields ? options : { ...options, ...defaults }), date);
}
