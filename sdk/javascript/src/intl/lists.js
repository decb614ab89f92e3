// `Intl.ListFormat`.

/** @import { Options } from "./host.js" */

import { Service, formatterIn, formatterOf, partsOf, textOf } from "./host.js";

/** @param {Iterable<unknown>} list */
function itemsOf(list = []) {
  return [...list].map((item) => {
    if (typeof item !== "string") throw new TypeError(`ListFormat takes strings, got ${typeof item}`);
    return item;
  });
}

export class ListFormat extends Service {
  /**
   * @param {unknown} [locales]
   * @param {Options} [options]
   */
  constructor(locales, options) {
    super(formatterOf("list-format", locales, options));
  }

  /** @param {Iterable<unknown>} [list] */
  format(list) {
    return textOf(formatterIn(this), itemsOf(list));
  }

  /** @param {Iterable<unknown>} [list] */
  formatToParts(list) {
    return partsOf(formatterIn(this), itemsOf(list));
  }
}
