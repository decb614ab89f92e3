import dayjs from "dayjs";
import timezone from "dayjs/plugin/timezone";
import utc from "dayjs/plugin/utc";

dayjs.extend(utc);
dayjs.extend(timezone);

export const work = "Add months, convert time zones";
export const expected = ["2031-02-28", "2031-07-01T14:00:00+02:00", "2031-07-01T10:00:00.000Z"];

export const run = () => [
  dayjs("2031-01-31").add(1, "month").format("YYYY-MM-DD"),
  dayjs.utc("2031-07-01T12:00:00Z").tz("Europe/Berlin").format(),
  dayjs.tz("2031-07-01 12:00", "Europe/Berlin").toISOString(),
];
