// Writes `patterns.txt`, the part of CLDR that ECMA-402 needs and that ICU4X's compiled data omits.
//
//     npm install --prefix DIR --legacy-peer-deps cldr-core@48.2.0 cldr-dates-full@48.2.0 cldr-numbers-full@48.2.0 \
//       cldr-cal-buddhist-full@39.0.0 cldr-cal-persian-full@46.1.0
//     node generate.mjs DIR
//
// Use a Node.js release with the same CLDR version. It decides which tags exist, and their default calendar and hour cycle.

import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const modules = join(process.argv[2], "node_modules");
/** @param {string} path */
const read = (path) => JSON.parse(readFileSync(join(modules, path), "utf8"));
const STYLES = /** @type {const} */ (["full", "long", "medium", "short"]);
/** The fields that can be appended to a pattern: their letter, and their names in `appendItems` and in `dateFields.json`. */
const APPENDED = [
  ["G", "Era", "era"],
  ["y", "Year", "year"],
  ["M", "Month", "month"],
  ["E", "Day-Of-Week", "weekday"],
  ["d", "Day", "day"],
  ["H", "Hour", "hour"],
  ["m", "Minute", "minute"],
  ["s", "Second", "second"],
  ["z", "Timezone", "zone"],
];
const SYMBOLS = ["decimal", "group", "currencyDecimal", "currencyGroup", "percentSign", "plusSign", "minusSign", "exponential", "nan"];

/**
 * Some patterns come with a numbering system for one field, which ECMA-402 overrides.
 * @param {string | { _value: string }} pattern
 */
const textOf = (pattern) => (typeof pattern === "string" ? pattern : pattern._value);

/**
 * Returns the pattern that joins a date and a time. ICU resolves its inheritance differently than CLDR's JSON files do.
 * @param {string} locale
 * @param {string} calendar
 * @param {(typeof STYLES)[number]} dateStyle
 */
function glueOf(locale, calendar, dateStyle) {
  /** @param {Intl.DateTimeFormatOptions} options */
  const format = (options) => new Intl.DateTimeFormat(locale, { calendar, timeZone: "UTC", ...options }).formatToParts(1e12);
  /** @param {Intl.DateTimeFormatOptions} options */
  const text = (options) => format(options).map(({ value }) => value).join("");
  const both = text({ dateStyle, timeStyle: "short" });
  const glue = both.replace(text({ dateStyle }), "{1}").replace(text({ timeStyle: "short" }), "{0}");
  if (!glue.includes("{0}") || !glue.includes("{1}")) throw new Error(`${locale} has no date and time in ${both}`);
  return glue.replace(/[A-Za-z']+/g, (word) => (word === "'" ? "''" : `'${word.replaceAll("'", "''")}'`));
}

/**
 * @param {string} directory
 * @param {string} calendar
 */
function dateEntries(directory, calendar) {
  const [name, source] = calendar === "gregory" ? ["gregorian", "cldr-dates-full"] : [calendar, `cldr-cal-${calendar}-full`];
  const data = read(`${source}/main/${directory}/ca-${name}.json`).main[directory].dates.calendars[name];
  const { fields } = read(`cldr-dates-full/main/${directory}/dateFields.json`).main[directory].dates;
  const { availableFormats, appendItems } = data.dateTimeFormats;
  const skeletons = Object.entries(availableFormats).filter(([skeleton]) => /^[GyMEcdBhHmsv]+$/.test(skeleton));
  return [
    ...STYLES.flatMap((style) => [
      [`date/${style}`, textOf(data.dateFormats[style])],
      [`time/${style}`, textOf(data.timeFormats[style])],
      [`glue/${style}`, glueOf(directory, calendar, style)],
    ]),
    ...skeletons.map(([skeleton, pattern]) => [`skeleton/${skeleton}`, textOf(pattern)]),
    ...APPENDED.map(([letter, item, field]) => [`append/${letter}`, appendItems[item].replace("{2}", `'${fields[field].displayName}'`)]),
  ].map(([key, value]) => [`${calendar}/${key}`, value]);
}

/** @param {string} directory */
function numberEntries(directory) {
  const { numbers } = read(`cldr-numbers-full/main/${directory}/numbers.json`).main[directory];
  const { currencies } = read(`cldr-numbers-full/main/${directory}/currencies.json`).main[directory].numbers;
  const systems = Object.keys(numbers).flatMap((key) => /^symbols-numberSystem-(\w+)$/.exec(key)?.[1] ?? []);
  /** @param {string} system */
  const ofSystem = (system) => [
    ...SYMBOLS.map((name) => [name, numbers[`symbols-numberSystem-${system}`][name]]),
    ["decimalPattern", numbers[`decimalFormats-numberSystem-${system}`].standard],
    ["percentPattern", numbers[`percentFormats-numberSystem-${system}`].standard],
    ["currencyPattern", numbers[`currencyFormats-numberSystem-${system}`].standard],
    ["accountingPattern", numbers[`currencyFormats-numberSystem-${system}`].accounting],
  ];
  return [
    ["numberingSystem", numbers.defaultNumberingSystem],
    ["minimumGroupingDigits", numbers.minimumGroupingDigits],
    ...systems.flatMap((system) => ofSystem(system).map(([key, value]) => [`${system}/${key}`, value])),
    ...Object.entries(currencies).flatMap(([code, data]) => ["pattern", "decimal", "group"].map((key) => [`${code}/${key}`, data[key]])),
  ].filter(([, value]) => value !== undefined);
}

/** ICU4X has names only for the locales that have a coverage level. */
const { effectiveCoverageLevels: coverage } = read("cldr-core/coverageLevels.json");
const directories = readdirSync(join(modules, "cldr-dates-full/main"));

/**
 * Returns the directory that has a tag's data. For example, `zh-TW` is in `zh-Hant`, and `en-US` is in `en`.
 * @param {string} tag
 */
function directoryOf(tag) {
  const { language, script, region } = new Intl.Locale(tag).maximize();
  const candidates = [tag, `${language}-${script}-${region}`, `${language}-${script}`, `${language}-${region}`, language];
  return candidates.find((name) => directories.includes(name)) ?? "";
}

/** @param {string} tag */
function entriesOf(tag) {
  const directory = directoryOf(tag);
  const { calendar, hourCycle } = new Intl.DateTimeFormat(tag, { hour: "numeric" }).resolvedOptions();
  const dates = [...new Set(["gregory", calendar])].flatMap((name) => dateEntries(directory, name));
  const { gmtFormat, hourFormat } = read(`cldr-dates-full/main/${directory}/timeZoneNames.json`).main[directory].dates.timeZoneNames;
  return { calendar, hourCycle, gmtFormat, hourFormat, ...Object.fromEntries([...dates, ...numberEntries(directory)]) };
}

/**
 * Returns the entries that differ from a base. `null` removes an entry.
 * @param {Record<string, unknown>} base
 * @param {Record<string, unknown>} entries
 */
function changes(base, entries) {
  const keys = Object.keys({ ...base, ...entries }).filter((key) => base[key] !== entries[key]);
  return JSON.stringify(Object.fromEntries(keys.map((key) => [key, entries[key] ?? null])));
}

const named = [...directories, ...read("cldr-core/defaultContent.json").defaultContent];
const tags = [...new Set(named.flatMap((tag) => [tag, tag.replace(/-[A-Z][a-z]{3}-/, "-")]))]
  .filter((tag) => new Intl.DateTimeFormat(tag).resolvedOptions().locale === tag && coverage[directoryOf(tag)] !== undefined)
  // The root locale is no language, and the Buddhist patterns predate Shan.
  .filter((tag) => !/^(shn-TH|und)/.test(tag))
  .sort();
const written = new Map([["-", {}]]);
const lines = ["# Generated by generate.mjs from Unicode CLDR, which is under the Unicode License v3. Each line is: tag, base tag, changes."];
for (const tag of ["en", ...tags.filter((tag) => tag !== "en")]) {
  const entries = entriesOf(tag);
  const related = [...written.keys()].filter((base) => ["-", "en", tag.split("-")[0]].includes(base.split("-")[0] || "-"));
  const candidates = related.map((base) => `${tag} ${base} ${changes(written.get(base) ?? {}, entries)}`);
  lines.push(candidates.reduce((shortest, line) => (line.length < shortest.length ? line : shortest)));
  written.set(tag, entries);
}
writeFileSync(new URL("patterns.txt", import.meta.url), `${lines.join("\n")}\n`);
