// Converts between the values of `Intl` and the strings of the host, which validates the options and does the formatting.

/// <reference path="./interface.d.ts" />

import * as host from "shardloom:shard/intl@0.1.0";

import { expectDeployment, isBuilding } from "../starting.js";

/** @typedef {Record<string, unknown>} Options */

const DIGIT_OPTIONS = `minimumIntegerDigits minimumFractionDigits maximumFractionDigits minimumSignificantDigits
  maximumSignificantDigits roundingIncrement roundingMode roundingPriority trailingZeroDisplay notation`;
/** @type {Record<host.Service, string>} */
const OPTION_NAMES = {
  collator: "usage collation numeric caseFirst sensitivity ignorePunctuation",
  "date-time-format": `calendar numberingSystem hour12 hourCycle timeZone weekday era year month day dayPeriod hour minute second
    fractionalSecondDigits timeZoneName dateStyle timeStyle`,
  "list-format": "type style",
  "number-format": `numberingSystem style currency currencyDisplay currencySign unit unitDisplay compactDisplay useGrouping
    signDisplay ${DIGIT_OPTIONS}`,
  "plural-rules": `type ${DIGIT_OPTIONS}`,
  "relative-time-format": "numberingSystem style numeric",
};
const NAMES = new Map(Object.entries(OPTION_NAMES).map(([service, names]) => [service, names.split(/\s+/)]));
const NUMERIC_OPTION = /Digits$|^roundingIncrement$/;
const DECIMAL = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i;

/**
 * There is no host during the build, so top-level code that gets here is postponed to the start of each instance.
 *
 * @template T
 * @param {() => T} operation
 */
function callHost(operation) {
  expectDeployment("formats or compares with a locale");
  try {
    return operation();
  } catch (error) {
    const { payload } = /** @type {{ payload?: host.IntlError }} */ (error);
    if (payload === undefined) throw error;
    throw payload.tag === "type-error" ? new TypeError(payload.val) : new RangeError(payload.val);
  }
}

/** @param {unknown} locales */
const tagsOf = (locales) => [locales ?? []].flat().map(String);

/**
 * @param {host.Service} service
 * @param {string} name
 * @param {unknown} value
 */
function optionText(service, name, value) {
  if (name === "useGrouping") return String(value === true ? "always" : value === "true" || value === "false" ? "auto" : value || false);
  if (name === "hour12" || name === "ignorePunctuation" || (name === "numeric" && service === "collator")) return String(Boolean(value));
  return String(NUMERIC_OPTION.test(name) ? Number(value) : value);
}

/** @param {host.Pair} option */
function optionEntry([name, text]) {
  if (name === "pluralCategories") return [name, text.split(",")];
  if (NUMERIC_OPTION.test(name)) return [name, Number(text)];
  return [name, name !== "caseFirst" && (text === "true" || text === "false") ? text === "true" : text];
}

/**
 * Returns the arguments of a constructor as the host takes them.
 *
 * @param {host.Service} service
 * @param {unknown} locales
 * @param {Options} options
 * @returns {host.Formatter}
 */
export function formatterOf(service, locales, options = {}) {
  /** @type {host.Pair[]} */
  const pairs = [];
  for (const name of NAMES.get(service) ?? []) {
    const value = options[name];
    if (value !== undefined) pairs.push([name, optionText(service, name, value)]);
  }
  return { service, locales: tagsOf(locales), options: pairs };
}

/** @type {(formatter: host.Formatter, values: string[]) => { type: string, value: string }[]} */
export const partsOf = (formatter, values) => callHost(() => host.format(formatter, values)).map(([type, value]) => ({ type, value }));

/** @type {(formatter: host.Formatter, values: string[]) => string} */
export const textOf = (formatter, values) => callHost(() => host.format(formatter, values)).map((part) => part[1]).join("");

/**
 * Writes a number for the host. BigInts and decimal strings keep all of their digits.
 *
 * @param {unknown} value
 */
export function decimalOf(value) {
  if (typeof value === "bigint") return String(value);
  const number = Number(value);
  if (number === 0) return Object.is(number, -0) ? "-0" : "0";
  return typeof value === "string" && Number.isFinite(number) && DECIMAL.test(value.trim()) ? value.trim() : String(number);
}

/** @param {string} method */
export const unsupportedRange = (method) => new RangeError(`Intl does not support ${method} in components: handle the start and the end separately`);

/** @type {(service: Service) => host.Formatter} */
export let formatterIn;

/** The base of the classes of `Intl`. */
export class Service {
  #formatter;

  static {
    formatterIn = (service) => service.#formatter;
  }

  /** @param {host.Formatter} formatter */
  constructor(formatter) {
    this.#formatter = formatter;
    // A formatter in top-level code is validated at its first use instead, so that it can be part of the build's snapshot.
    if (!isBuilding()) callHost(() => host.resolvedOptions(formatter));
  }

  /** @param {unknown} locales */
  static supportedLocalesOf(locales) {
    return callHost(() => host.supportedLocales(tagsOf(locales)));
  }

  resolvedOptions() {
    return Object.fromEntries(callHost(() => host.resolvedOptions(this.#formatter)).map(optionEntry));
  }
}
