// When the clocks of a time zone change, and what it is called meanwhile: read off what Node.js writes.

import { OF_TIME } from "../../src/intl/date-fields.js";
import { Numbering, Real } from "./sampling.js";

/** No zone has changed before this. */
const FROM = Date.UTC(1840, 0);
const UNTIL = Date.UTC(2100, 0);
/** Milliseconds between two looks: no zone has changed and changed back within six days. */
const STEP = 6 * 86_400_000;

/** Its periods: `offsets` has one more than `starts`, for the time before the first change. */
export function zoneOf(given) {
  const [offset, words] = ["longOffset", "long"].map((timeZoneName) => new Real.DateTimeFormat("en-US", { timeZone: given, timeZoneName, year: "numeric" }));
  const name = offset.resolvedOptions().timeZone;
  if (name === "UTC") return { given, name, starts: [], offsets: [0] };
  const ruleAt = (time) => offset.format(time).slice(4) + words.format(time).slice(4);
  const starts = [];
  for (let time = FROM, rule = ruleAt(FROM); time < UNTIL; ) {
    let next = time + STEP;
    if (ruleAt(next) !== rule) {
      while (next - time > 1000) {
        const middle = time + Math.floor((next - time) / 2000) * 1000;
        if (ruleAt(middle) === rule) time = middle;
        else next = middle;
      }
      starts.push(next);
      rule = ruleAt(next);
    }
    time = next;
  }
  const offsets = [FROM, ...starts].map((time) => {
    const [, sign, hours = 0, minutes = 0, seconds = 0] = /GMT(?:(.)(\d\d):(\d\d)(?::(\d\d))?)?/.exec(offset.format(time));
    return (sign === "+" ? 1000 : -1000) * (hours * 3600 + minutes * 60 + Number(seconds));
  });
  return { given, name, until: UNTIL, starts, offsets };
}

/** What a locale calls the periods of a zone, by style. */
export function zoneNamesOf(locale, { name, starts }) {
  const namesOf = (timeZoneName) => {
    const format = new Real.DateTimeFormat(locale, { timeZone: name, timeZoneName });
    const words = new Numbering();
    const periods = [FROM, ...starts].map((time) => {
      const { value } = format.formatToParts(time).find(({ type }) => type === "timeZoneName");
      return words.numberOf(value, () => value);
    });
    return [timeZoneName, { words: words.all, periods }];
  };
  return Object.fromEntries(OF_TIME.timeZoneName.map(namesOf));
}
