// How a locale writes dates: the table of `src/intl/dates.js`, read off what Node.js writes. A pattern is text with the numbers of
// fields in braces; a field is a list of words, a number of some width, or the name of the zone.

import { OF_DATE, OF_STYLE, OF_TIME, isWeekdayAlone, keyOf } from "../../src/intl/date-fields.js";
import { Numbering, Real, digitsOf } from "./sampling.js";

/** A Sunday in January whose numbers have one digit each. */
const SAMPLE = Date.UTC(2005, 0, 2, 3, 4, 5);
/** A day of 2007 in the first week of 2008. */
const NEXT_YEARS_WEEK = Date.UTC(2007, 11, 31, 3, 4, 5);
const times = (length, timeOf) => Array.from({ length }, (_, at) => timeOf(at));
/** Times at which a part has each of its words, in their order. */
const WORDS_AT = {
  weekday: times(7, (day) => SAMPLE + day * 86_400_000),
  month: times(12, (month) => Date.UTC(2005, month, 2, 3, 4, 5)),
  hour: times(24, (hour) => Date.UTC(2005, 0, 2, hour, 4, 5)),
  dayPeriod: times(24, (hour) => Date.UTC(2005, 0, 2, hour, 4, 5)),
  era: [SAMPLE],
};
const CLOCKS = { "": {}, true: { hour12: true }, false: { hour12: false } };
for (const hourCycle of ["h11", "h12", "h23", "h24"]) CLOCKS[hourCycle] = { hourCycle };

/** `options` are the names of those that the handler's files have: patterns for others take time, and are never asked for. */
export function datesOf(name, options) {
  const { locale, calendar, numberingSystem } = new Real.DateTimeFormat(name).resolvedOptions();
  if (calendar !== "gregory") return { lacks: `the ${calendar} calendar of ${name}`, instead: `use the locale "${name.split(/-u-/i)[0]}-u-ca-gregory"` };
  const [fields, digits] = [new Numbering(), digitsOf(numberingSystem)];
  const formatOf = (asked) => new Real.DateTimeFormat(name, { ...asked, timeZone: "UTC" });
  // Some patterns name the zone in another style than was asked for. What they call UTC tells in which.
  const utcIn = (timeZoneName) => formatOf({ timeZoneName }).formatToParts(SAMPLE).find(({ type }) => type === "timeZoneName").value;
  const zoneStyles = new Map(OF_TIME.timeZoneName.map((style) => [style, utcIn(style)]));
  const pattern = (asked) => {
    const format = formatOf(asked);
    // A few patterns have the year of the week, by mistake. Node.js crashes where it is asked for their parts.
    if (format.format(NEXT_YEARS_WEEK).includes(digits[8])) return undefined;
    const wanted = asked.timeZoneName ?? (asked.timeStyle === "full" ? "long" : "short");
    return patternOf(format, (utc) => [wanted, ...zoneStyles.keys()].find((style) => zoneStyles.get(style) === utc) ?? wanted, fields);
  };
  const clocks = Object.entries(CLOCKS).filter(([, clock]) => Object.keys(clock).every((option) => options.includes(option)));
  const clocksOf = (asked) => ((asked.hour ?? asked.timeStyle) === undefined ? clocks.slice(0, 1) : clocks);
  const table = { name, locale, numberingSystem, digits, fields: fields.all, dates: {}, times: {}, withTimes: {}, styles: {}, clocks: {} };
  const minutes = { hour: "numeric", minute: "2-digit" };
  const alone = pattern(minutes);
  const ofTime = { ...OF_TIME, timeZoneName: options.includes("timeZoneName") ? OF_TIME.timeZoneName : [] };
  const ifUsed = (name) => (options.includes(name) ? OF_DATE[name] : []);
  for (const date of choices({ ...OF_DATE, weekday: ifUsed("weekday"), era: ifUsed("era") })) {
    if (date.era !== undefined && date.year === undefined) continue;
    const key = keyOf(OF_DATE, date);
    table.dates[key] = pattern(date);
    if (isWeekdayAlone(date)) {
      for (const time of choices(ofTime).slice(1)) {
        for (const [which, clock] of clocksOf(time)) table.times[key + keyOf(OF_TIME, time) + which] = pattern({ ...date, ...time, ...clock });
      }
    } else {
      const both = pattern({ ...date, ...minutes });
      if (both?.includes(alone)) table.withTimes[key] = both.replace(alone, "{time}");
    }
  }
  // Node.js adds a date to a zone that is asked for alone. Beside a date it stands where the time would.
  for (const timeZoneName of ofTime.timeZoneName) {
    table.times[keyOf(OF_DATE, {}) + keyOf(OF_TIME, { timeZoneName })] = `{${numberOf({ type: "timeZoneName", style: timeZoneName }, fields)}}`;
  }
  for (const style of choices(OF_STYLE).slice(1)) {
    for (const [which, clock] of clocksOf(style)) table.styles[keyOf(OF_STYLE, style) + which] = pattern({ ...style, ...clock });
  }
  for (const [which, clock] of clocks) {
    const { hourCycle, hour12 } = new Real.DateTimeFormat(name, { hour: "numeric", ...clock }).resolvedOptions();
    table.clocks[which] = { hourCycle, hour12 };
  }
  table.narrowSpace = new Real.DateTimeFormat("en-US", { hour: "numeric" }).format(SAMPLE).includes("\u202f") ? "\u202f" : " ";
  return table;
}

/** All options that can be made of these fields; the first has none. */
function choices(fields) {
  const more = (all, [name, words]) => [...all, ...words.flatMap((word) => all.map((options) => ({ ...options, [name]: word })))];
  return Object.entries(fields).reduce(more, [{}]);
}

const numberOf = (field, fields) => fields.numberOf(JSON.stringify(field), () => field);

/** Undefined where it has a part that a guest cannot write. */
function patternOf(format, zoneStyleOf, fields) {
  const seen = new Map();
  const partsAt = (time) => seen.get(time) ?? seen.set(time, format.formatToParts(time)).get(time);
  const pieces = partsAt(SAMPLE).map(({ type, value }, at) => {
    if (type === "literal") return value;
    const field = { type };
    if (type === "timeZoneName") field.style = zoneStyleOf(value);
    else if (type in WORDS_AT) field.words = WORDS_AT[type].map((time) => partsAt(time)[at].value);
    else if (["year", "day", "minute", "second"].includes(type) && /^\p{Nd}+$/u.test(value)) field.width = [...value].length === 2 ? 2 : 1;
    else return undefined;
    return `{${numberOf(field, fields)}}`;
  });
  return pieces.includes(undefined) ? undefined : pieces.join("");
}
