// `Intl.DateTimeFormat`, by the tables of `bin/intl/dates.js` and `bin/intl/zones.js`.

import { OF_DATE, OF_STYLE, OF_TIME, isWeekdayAlone, keyOf } from "./date-fields.js";
import { choice, defined, inDigits, lacking, refuseOptions, service, tableOf, tables } from "./tables.js";

const DAY = { year: "numeric", month: "numeric", day: "numeric" };
const TIME = { hour: "numeric", minute: "numeric", second: "numeric" };
/** What each kind of part shows of a date whose UTC is the zone's time. */
const READ = {
  weekday: (date) => date.getUTCDay(),
  year: (date) => date.getUTCFullYear(),
  month: (date) => date.getUTCMonth(),
  day: (date) => date.getUTCDate(),
  dayPeriod: (date) => date.getUTCHours(),
  hour: (date) => date.getUTCHours(),
  minute: (date) => date.getUTCMinutes(),
  second: (date) => date.getUTCSeconds(),
  era: () => 0,
};

class Format {
  #table;
  #zone;
  #pattern;
  #options;

  constructor(locales, options = {}) {
    const table = (this.#table = tableOf("dates", locales));
    const { locale, numberingSystem } = table;
    refuseOptions(options, { calendar: "gregory", numberingSystem, dayPeriod: undefined, fractionalSecondDigits: undefined });
    if (options.era !== undefined && options.year === undefined) throw lacking("the option era without year", "add the option year");
    if (/Generic$/.test(options.timeZoneName)) throw lacking(`the option timeZoneName: "${options.timeZoneName}"`, 'use "short" or "long"');
    this.#zone = zoneOf(options.timeZone);
    const chosen = (fields) => defined(Object.fromEntries(Object.entries(fields).map(([name, words]) => [name, choice(options, name, words)])));
    const [styles, given] = [chosen(OF_STYLE), chosen({ ...OF_DATE, ...OF_TIME })];
    const isStyled = Object.keys(styles).length > 0;
    if (isStyled && Object.keys(given).length > 0) throw new TypeError(`${Object.keys(given)[0]} cannot be combined with dateStyle or timeStyle`);
    const fields = isStyled ? styles : hasAny(given, { ...OF_DATE, ...TIME }) ? given : { ...DAY, ...given };
    const cycle = choice(options, "hourCycle", ["h11", "h12", "h23", "h24"], "");
    const clock = (fields.hour ?? fields.timeStyle) === undefined ? "" : options.hour12 === undefined ? cycle : String(Boolean(options.hour12));
    this.#pattern = isStyled ? table.styles[keyOf(OF_STYLE, fields) + clock] : patternOf(table, fields, clock);
    if (this.#pattern === undefined) throw lacking(`the date format ${JSON.stringify(fields)} in ${locale}`, "use dateStyle and timeStyle");
    this.#options = { locale, calendar: "gregory", numberingSystem, timeZone: this.#zone.name, ...table.clocks[clock], ...fields };
    if ((fields.hour ?? fields.timeStyle) === undefined) for (const name of ["hourCycle", "hour12"]) delete this.#options[name];
  }

  /** It is bound, as the standard says. Node.js has a plain space here where the parts have a narrow one. */
  get format() {
    return (date) => this.formatToParts(date).map(({ value }) => value).join("").replaceAll("\u202f", this.#table.narrowSpace);
  }

  formatToParts(date = Date.now()) {
    const time = new Date(Number(date)).getTime();
    if (Number.isNaN(time)) throw new RangeError("Invalid time value");
    const { name, until, starts, offsets } = this.#zone;
    if (until !== undefined && time >= until) throw lacking(`the time zone ${name} from the year ${new Date(until).getUTCFullYear()} on`, "format these dates in UTC");
    const period = starts.findLastIndex((start) => start <= time) + 1;
    const local = new Date(time + offsets[period]);
    if (local.getUTCFullYear() < 1) throw lacking("formatting dates before the year 1", "use toISOString");
    // Every second piece is the number of a field.
    const parts = this.#pattern.split(/[{}]/).map((piece, at) => {
      if (at % 2 === 0) return { type: "literal", value: piece };
      const { type, words, width, style } = this.#table.fields[piece];
      if (style !== undefined) return { type, value: this.#zoneName(style, period) };
      const number = READ[type](local);
      if (words !== undefined) return { type, value: words[number] };
      const digits = String(type === "year" && width === 2 ? number % 100 : number).padStart(width, "0");
      return { type, value: inDigits(digits, this.#table.digits) };
    });
    return parts.filter(({ value }) => value !== "");
  }

  formatRange() {
    throw lacking("formatRange", "format the start and end separately");
  }

  formatRangeToParts() {
    return this.formatRange();
  }

  resolvedOptions() {
    return { ...this.#options };
  }

  #zoneName(style, period) {
    const { words, periods } = tables.find("zoneNames", `${this.#table.name} ${this.#zone.given}`.toLowerCase())[style];
    return words[periods[period]];
  }
}

export const DateTimeFormat = service("dates", Format);

/** What `toLocaleString`, `toLocaleDateString` and `toLocaleTimeString` of a date say; `shown` is "all", "date" or "time". */
export function dateText(date, shown, locales, options = {}) {
  if (Number.isNaN(date.getTime())) return "Invalid Date";
  const [own, added, foreign] = { all: [{ ...OF_DATE, ...TIME }, { ...DAY, ...TIME }], date: [OF_DATE, DAY, "timeStyle"], time: [TIME, TIME, "dateStyle"] }[shown];
  if (foreign !== undefined && options[foreign] !== undefined) throw new TypeError(`${foreign} cannot be used when formatting only a ${shown}`);
  return new Format(locales, hasAny(options, { ...own, ...OF_STYLE }) ? options : { ...options, ...added }).format(date);
}

function hasAny(options, fields) {
  return Object.keys(fields).some((name) => options[name] !== undefined);
}

function zoneOf(name = "UTC") {
  const zone = tables.find("zones", String(name).toLowerCase());
  if (zone !== undefined) return zone;
  throw new RangeError(`the time zone ${name} is not in this component. To bundle it, name it in a source file, for example: const ZONES = ["Europe/Berlin"]`);
}

function patternOf(table, fields, clock) {
  const [date, time] = [keyOf(OF_DATE, fields), keyOf(OF_TIME, fields) + clock];
  if (!hasAny(fields, OF_TIME)) return table.dates[date];
  if (isWeekdayAlone(fields)) return table.times[date + time];
  const alone = table.times[keyOf(OF_DATE, {}) + time];
  return alone && table.withTimes[date]?.replace("{time}", () => alone);
}
