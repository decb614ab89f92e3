// Which locales and time zones a handler has: those that its own files name in quotes. The build and the tests both go by this.

import { LOCALE_DEFAULT } from "../../src/intl/tables.js";
import { datesOf } from "./dates.js";
import { numbersOf } from "./numbers.js";
import { orderOf } from "./order.js";
import { Numbering, Real } from "./sampling.js";
import { zoneNamesOf, zoneOf } from "./zones.js";

/** The modules of `src/intl`, and what a file has that needs one. */
const PARTS = { numbers: /\.toLocaleString\b|NumberFormat/, dates: /\.toLocale(Date|Time)?String\b|DateTimeFormat/, order: /localeCompare|Collator/ };
/** Options of dates that multiply the patterns. */
const COSTLY = ["era", "hour12", "hourCycle", "timeZoneName", "weekday"];
const QUOTED = /(["'`])([A-Za-z][\w/+-]+)\1/g;

/** The parts and the options of dates that a file uses, be it the project's or a package's. */
export function usedBy(source) {
  const parts = Object.keys(PARTS).filter((part) => PARTS[part].test(source));
  return { parts, options: COSTLY.filter((option) => new RegExp(`\\b${option}\\b`).test(source)) };
}

/** The same, with the locales and the zones that a file of the project names. */
export function namedBy(source) {
  const words = [...new Set(Array.from(source.matchAll(QUOTED), ([, , word]) => word))];
  // "id", "to" and "no" are languages, too. So a language alone counts only in a file that has to do with them.
  const tag = /locale|Intl\b|lang/i.test(source) ? /^[a-z]{2,3}(-[A-Za-z0-9]+)*$/ : /^[a-z]{2,3}(-[A-Z][a-z]{3})?-([A-Z]{2}|\d{3})(-|$)/;
  const locales = words.filter((word) => tag.test(word) && holds(() => Real.NumberFormat.supportedLocalesOf(word).length > 0));
  const zones = words.filter((word) => /^[A-Z]\w+\/|^[A-Z]{3}$|^utc$/.test(word) && holds(() => new Real.DateTimeFormat("en", { timeZone: word })));
  return { ...usedBy(source), locales, zones };
}

function holds(ask) {
  try {
    return Boolean(ask());
  } catch (error) {
    if (error instanceof RangeError) return false;
    throw error;
  }
}

/** What some files have named, and the tables for it, which are made as they are asked for. */
export class Named {
  parts = new Set();
  #options = new Set();
  /** By their names in lower case. */
  #locales = new Map();
  #zones = new Map();
  #made = new Map();

  constructor() {
    this.add({ locales: [LOCALE_DEFAULT, "en"], zones: ["UTC"] });
  }

  add({ parts = [], options = [], locales = [], zones = [] }) {
    for (const part of parts) this.parts.add(part);
    for (const option of options) this.#options.add(option);
    for (const locale of locales) this.#locales.set(locale.toLowerCase(), locale);
    for (const zone of zones) this.#zones.set(zone.toLowerCase(), zone);
  }

  /** As `tables.find` of `src/intl/tables.js`. */
  find(kind, name) {
    const key = `${kind} ${name} ${kind === "dates" ? this.#options.size : ""}`;
    if (this.#made.get(key) === undefined) this.#made.set(key, this.#make(kind, name));
    return this.#made.get(key);
  }

  /** What stands for `src/web/locales.js` in a component that has all of it. */
  module() {
    const [locales, zones] = [[...this.#locales.keys()], [...this.#zones.keys()]];
    const wanted = Object.fromEntries([...this.parts].map((part) => [part, locales]));
    if (this.parts.has("dates")) Object.assign(wanted, { zones, zoneNames: locales.flatMap((locale) => zones.map((zone) => `${locale} ${zone}`)) });
    const shared = new Numbering();
    const once = (value) => `SHARED[${shared.numberOf(JSON.stringify(value), () => value)}]`;
    // Most fields of a table, and most pieces of an order, are those of another locale, too.
    const written = ([name, value]) => `${name}: ${name === "pieces" ? `[${value.map(once)}]` : once(value ?? null)}`;
    const fieldsOf = (table) => Object.entries(table).filter(([, value]) => value !== undefined).map(written);
    const all = Object.entries(wanted).flatMap(([kind, names]) => names.map((name) => `["${kind} ${name}", { ${fieldsOf(this.find(kind, name))} }]`));
    return [
      'import { install } from "../intl/install.js";',
      'import { tables } from "../intl/tables.js";',
      ...[...this.parts].map((part) => `import * as ${part} from "../intl/${part}.js";`),
      `const SHARED = ${JSON.stringify(shared.all)};`,
      `const ALL = new Map([${all}]);`,
      "tables.find = (kind, name) => ALL.get(`${kind} ${name}`);",
      `install({ ${[...this.parts]} });`,
    ].join("\n");
  }

  #make(kind, name) {
    if (kind === "zones") return this.#zones.has(name) ? zoneOf(this.#zones.get(name)) : undefined;
    const [locale, zone] = name.split(" ");
    const given = this.#locales.get(locale);
    if (given === undefined) return undefined;
    if (kind === "zoneNames") return zoneNamesOf(given, this.find("zones", zone));
    return { numbers: numbersOf, dates: datesOf, order: orderOf }[kind](given, [...this.#options]);
  }
}
