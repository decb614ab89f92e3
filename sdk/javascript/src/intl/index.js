// Everything that needs the host's locale data. A component includes it only if its code mentions some of it.

import { Collator } from "./collator.js";
import { DateTimeFormat } from "./dates.js";
import { ListFormat } from "./lists.js";
import { NumberFormat, PluralRules, RelativeTimeFormat } from "./numbers.js";

export { compareTexts } from "./collator.js";
export { formatDate } from "./dates.js";
export { formatNumber } from "./numbers.js";

/**
 * The three oldest classes can be called without `new`.
 *
 * @template {new (...values: any[]) => object} T
 * @param {T} Class
 */
const callable = (Class) => new Proxy(Class, { apply: (_, __, values) => new Class(...values) });

export const Intl = {
  Collator: callable(Collator),
  DateTimeFormat: callable(DateTimeFormat),
  ListFormat,
  NumberFormat: callable(NumberFormat),
  PluralRules,
  RelativeTimeFormat,
};
