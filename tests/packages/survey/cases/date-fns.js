import { addBusinessDays, format, formatDistance, parseISO } from "date-fns";
import { de } from "date-fns/locale/de";

export const work = "Parse, add and format dates in German";
export const expected = ["Montag, 3. März 2031", "3 days"];

export function run() {
  const friday = parseISO("2031-02-28T12:00:00Z");
  const monday = addBusinessDays(friday, 1);
  return [format(monday, "PPPP", { locale: de }), formatDistance(friday, monday)];
}
