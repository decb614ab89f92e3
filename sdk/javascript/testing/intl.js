// `shardloom:shard/intl` in handler tests. The test host runs the same code as a node.

/// <reference path="../src/intl/interface.d.ts" />
/** @import { Formatter, Pair } from "shardloom:shard/intl@0.1.0" */

import { Declined, ask, text } from "./pipe.js";

/**
 * @param {unknown[]} values The name of a function in `wit/intl.wit`, and its arguments.
 * @returns {string[]}
 */
function call(...values) {
  try {
    return ask("intl", ...values).map(text);
  } catch (error) {
    throw error instanceof Declined ? Object.assign(error, { payload: { tag: error.tag, val: error.message } }) : error;
  }
}

/** @param {unknown[]} items */
const listOf = (items) => [items.length, ...items.flat()];

/** @param {Formatter} formatter */
const fieldsOf = ({ service, locales, options }) => [service, ...listOf(locales), ...listOf(options)];

/** @type {(texts: string[]) => Pair[]} */
const pairsOf = (texts) => Array.from({ length: texts.length / 2 }, (_, index) => [texts[2 * index] ?? "", texts[2 * index + 1] ?? ""]);

/** @param {string[]} locales */
export const supportedLocales = (locales) => call("supported-locales", ...listOf(locales));

/** @param {Formatter} formatter */
export const resolvedOptions = (formatter) => pairsOf(call("resolved-options", ...fieldsOf(formatter)));

/** @type {(formatter: Formatter, values: string[]) => Pair[]} */
export const format = (formatter, values) => pairsOf(call("format", ...fieldsOf(formatter), ...listOf(values)));
