// The known differences between a node (CLDR 49, tzdb 2026f) and Node.js (CLDR 48, tzdb 2026e).
//
// Each rule selects some cases, and erases one difference from both outcomes. Whatever remains must be equal.

/** @import { Case, Outcome } from "./evaluate.js" */

import { isDeepStrictEqual } from "node:util";

/** @typedef {(outcome: Outcome) => Outcome} Eraser */
/** @typedef {{ name: string, applies: (input: Case, theirs: Outcome) => unknown, erase: Eraser }} Rule */

/** The CLDR version of the Node.js that the rules describe. */
export const NODE_CLDR = "48";
/** These changes are too scattered to list, so the test limits their share instead. */
export const LONG_ZONE_NAMES = "CLDR: long zone names that were reworded, added or removed";

/** @param {Case} input */
export const hasLongZoneName = ({ options }) => options.timeZoneName === "long" || options.timeStyle === "full";

/** @type {Eraser} */
const output = ({ resolved, error }) => ({ resolved, error });

/** @type {(...names: string[]) => Eraser} */
const resolved = (...names) => (outcome) => ({ ...outcome, resolved: Object.fromEntries(Object.entries(outcome.resolved ?? {}).filter(([name]) => !names.includes(name))) });

/** @type {(pattern: RegExp, replacement: string) => Eraser} */
const replacing = (pattern, replacement) => (outcome) => ({
  ...outcome,
  text: outcome.text?.replace(pattern, replacement),
  parts: outcome.parts?.map((part) => ({ ...part, value: part.value.replace(pattern, replacement) })),
});

/** @type {Eraser} */
const zoneName = (outcome) => replacing(new RegExp(escaped(outcome.parts?.find(({ type }) => type === "timeZoneName")?.value ?? "\0"), "g"), "")(outcome);

/** @param {string} text */
const escaped = (text) => text.replace(/[+()[\].]/g, "\\$&");
/** @type {(words: string, word: string) => boolean} */
const among = (words, word) => words.split(/\s+/).includes(word);
/** @param {Case} input */
const yearOf = (input) => new Date(input.values[0]).getUTCFullYear();
/** @param {Case} input */
const isDate = (input) => input.service === "DateTimeFormat";
/** @type {(input: Case, codes: string) => boolean} */
const isMoney = ({ options }, codes) => options.style === "currency" && among(codes, options.currency.toUpperCase());
/** @param {Case} input */
const cityOf = (input) => input.options.timeZone?.split("/").at(-1);

/** @type {Rule[]} */
const RULES = [
  {
    name: LONG_ZONE_NAMES,
    applies: hasLongZoneName,
    erase: zoneName,
  },
  {
    name: "CLDR: abbreviations for the Channel Islands, Ireland, the Isle of Man and Turkey",
    applies: (input) => among("Dublin Guernsey Jersey Isle_of_Man Istanbul", cityOf(input)),
    erase: zoneName,
  },
  {
    name: "CLDR: American zones lost their abbreviations in cs, nl and zh-TW",
    applies: (input, theirs) => among("cs nl zh-TW", input.locale) && theirs.parts?.some(({ value }) => /^(AK|HA|[ACEHMP])[SD]T$/.test(value)),
    erase: zoneName,
  },
  {
    name: "CLDR: GMT has an abbreviation in French",
    applies: (input) => isDate(input) && input.locale.startsWith("fr"),
    erase: replacing(/GMT$|UTC\+0$/, "GMT"),
  },
  { name: "CLDR: AM and PM in en-IN and ko", applies: (input) => isDate(input) && among("en-IN ko", input.locale), erase: (outcome) => replacing(/\bam\b|오전/, "AM")(replacing(/\bpm\b|오후/, "PM")(outcome)) },
  {
    name: "CLDR: symbols for foreign currencies",
    applies: (input) => isMoney(input, "BRL CNY GBP INR JPY USD") && among("cs es-ES fr-CA fr-FR it pl sv", input.locale),
    erase: replacing(/R\$|BRL|CN¥|CNY|£(?!GB)|GBP|₹|INR|JP¥|JPY|US\$|USD/, "¤"),
  },
  { name: "CLDR: a narrow symbol for CHF", applies: (input) => isMoney(input, "CHF") && input.options.currencyDisplay === "narrowSymbol", erase: replacing(/[Ff]r\.?|CHF/, "¤") },
  { name: "CLDR: the name of TRY in English", applies: (input) => isMoney(input, "TRY"), erase: replacing(/Lira/, "lira") },
  { name: "CLDR: litres in en-IN and pt-BR", applies: ({ locale, options }) => options.style === "unit" && options.unit === "liter" && among("en-IN pt-BR", locale), erase: (outcome) => ({ ...output(outcome), text: outcome.text?.replace(/ ?[lL]$/, "") }) },
  {
    name: "CLDR: relative times in he, and short seconds in nl",
    applies: ({ service, locale, values }) => service === "RelativeTimeFormat" && (locale === "he" || (locale === "nl" && values[1] === "second")),
    erase: (outcome) => replacing(/שני׳/, "שנ׳")(replacing(/^ב(?=שבוע|חודש|שנה)/, "ה")(replacing(/ sec\./, " s")(outcome))),
  },
  {
    name: "CLDR: the last separator of lists in en-IN, he and hi",
    applies: ({ service, locale }) => service === "ListFormat" && among("en-IN he hi", locale),
    erase: replacing(/, and |,? और | ו[-‑]/g, ", "),
  },
  { name: "CLDR: ordinal forms in Spanish", applies: ({ service, locale, options }) => service === "PluralRules" && locale === "es-ES" && options.type === "ordinal", erase: (outcome) => replacing(/one/, "other")(resolved("pluralCategories")(outcome)) },
  {
    name: "CLDR: older Buddhist patterns for unusual components",
    applies: ({ locale, options }) => locale === "th" && options.timeZone && (options.era || (options.hour && !options.minute && options.timeZoneName) || (options.weekday && options.hour && !options.minute)),
    erase: () => ({}),
  },
  {
    name: "engine: a compact amount has its currency where other amounts do",
    applies: ({ locale, options }) => locale === "de-AT" && options.style === "currency" && options.notation === "compact",
    erase: (outcome) => ({ ...output(outcome), text: [...(outcome.text ?? "")].sort().join("") }),
  },
  {
    name: "engine: ICU4C adds the symbol to the name of TRY in Turkish",
    applies: (input) => input.locale === "tr" && isMoney(input, "TRY") && input.options.currencyDisplay === "name",
    erase: (outcome) => ({ ...output(outcome), text: outcome.text?.replace("₺", "") }),
  },
  { name: "engine: ICU4C's Buddhist calendar is Julian before 1582", applies: (input) => isDate(input) && input.locale === "th" && yearOf(input) < 1583, erase: output },
  {
    name: "engine: plural forms after a compact number, or above 10^18",
    applies: ({ service, options, values }) => {
      const hasName = service === "RelativeTimeFormat" || options.style === "unit" || (options.style === "currency" && options.currencyDisplay === "name");
      return hasName && (Math.abs(values[0].number ?? values[0]) > 1e18 || (options.notation ?? "standard") !== "standard");
    },
    erase: (outcome) => ({ ...output(outcome), text: outcome.text?.replace(/[\p{L}\p{M}]/gu, "") }),
  },
  { name: "resolvedOptions: V8 drops the region for plurals and collation", applies: ({ service }) => among("Collator PluralRules", service), erase: (outcome) => ({ ...outcome, resolved: { ...outcome.resolved, locale: String(outcome.resolved?.locale).split("-")[0] } }) },
  {
    name: "resolvedOptions: V8 takes a pattern's words for components",
    applies: (input, theirs) => isDate(input) && theirs.parts?.some(({ type, value }) => type === "literal" && /[a-z]/i.test(value)),
    erase: resolved("era", "year", "month", "day", "hour", "minute", "second", "fractionalSecondDigits", "timeZoneName"),
  },
  { name: "resolvedOptions: V8 misreads the hour's width in h11 and h24", applies: ({ options }) => among("h11 h24", options.hourCycle), erase: resolved("hour") },
  { name: "resolvedOptions: V8 names the default collation of Chinese", applies: ({ service, locale }) => service === "Collator" && locale.startsWith("zh"), erase: resolved("collation") },
  { name: "resolvedOptions: V8 loses accounting without a sign", applies: ({ options }) => options.signDisplay === "never", erase: resolved("currencySign") },
  { name: "resolvedOptions: V8 loses the priority of stripped zeros", applies: ({ options }) => options.trailingZeroDisplay, erase: resolved("roundingPriority") },
];

/**
 * Returns the names of the rules that explain how two outcomes differ: none if they are equal, and undefined if the rules do not suffice.
 *
 * @param {Case} input
 * @param {Outcome} ours
 * @param {Outcome} theirs
 */
export function explain(input, ours, theirs) {
  // Newer versions of the standard resolve more options, and fix the order of the plural categories.
  const names = Object.keys(theirs.resolved ?? {});
  /** @type {Eraser} */
  const comparable = ({ text, parts, error, resolved: options }) => ({ text, parts, error, resolved: Object.fromEntries(names.map((name) => [name, [options?.[name]].flat().sort()])) });
  /** @param {Rule[]} rules */
  const suffice = (rules) => {
    const [one, other] = [ours, theirs].map((outcome) => rules.reduce((rest, { erase }) => erase(rest), comparable(outcome)));
    return isDeepStrictEqual(one, other);
  };
  if (suffice([])) return [];
  const applicable = RULES.filter(({ applies }) => applies(input, theirs));
  if (!suffice(applicable)) return undefined;
  const needed = applicable.reduce((rules, rule) => (suffice(rules.filter((other) => other !== rule)) ? rules.filter((other) => other !== rule) : rules), applicable);
  return needed.map(({ name }) => name);
}
