// The options of dates, and the names under which a table has their patterns.

const NUMBERS = ["numeric", "2-digit"];
const WORDS = ["narrow", "short", "long"];
const STYLES = ["short", "medium", "long", "full"];

export const OF_DATE = { weekday: WORDS, era: WORDS, year: NUMBERS, month: [...NUMBERS, ...WORDS], day: NUMBERS };
export const OF_TIME = { hour: NUMBERS, minute: NUMBERS, second: NUMBERS, timeZoneName: ["short", "long", "shortOffset", "longOffset"] };
export const OF_STYLE = { dateStyle: STYLES, timeStyle: STYLES };

/** A digit for each of these fields: 0 where the options have it not. */
export function keyOf(fields, options) {
  return Object.entries(fields).map(([name, words]) => words.indexOf(options[name]) + 1).join("");
}

/** Whether a weekday is all of the date: locales have patterns of their own for it with a time. */
export function isWeekdayAlone({ year, month, day }) {
  return year === undefined && month === undefined && day === undefined;
}
