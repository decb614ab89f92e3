import { DateTime } from "luxon";

export const work = "Add a day across a daylight saving change, format in German";
export const expected = ["2031-03-30T12:00:00.000+02:00", 23, "30. März 2031"];

export function run() {
  const start = DateTime.fromISO("2031-03-29T12:00", { zone: "Europe/Berlin" });
  const end = start.plus({ days: 1 });
  return [end.toISO(), end.diff(start, "hours").hours, end.setLocale("de-DE").toLocaleString(DateTime.DATE_FULL)];
}
