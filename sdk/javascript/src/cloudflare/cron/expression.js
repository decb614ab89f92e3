// Cloudflare's cron expressions: five fields in UTC, with Quartz's weekday numbers and its `L`, `W` and `#`.
// The common libraries lack `L-3` and ranges that wrap around, and most of them count weekdays from 0.

/** @typedef {{ label: string, min: number, max: number, names?: string[] }} Field */
/** @typedef {{ day: number, weekday: number, lastDay: number }} Day A day of a month that ends with `lastDay`. */

const MINUTE = { label: "minute", min: 0, max: 59 };
const HOUR = { label: "hour", min: 0, max: 23 };
const DAY = { label: "day of the month", min: 1, max: 31 };
const MONTH = { label: "month", min: 1, max: 12, names: "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC".split(" ") };
const WEEKDAY = { label: "weekday", min: 1, max: 7, names: "SUN MON TUE WED THU FRI SAT".split(" ") };
const OFFSET = { label: "number after L-", min: 1, max: 30 };
const WEEK = { label: "number after #", min: 1, max: 5 };
const [SUNDAY, SATURDAY] = [1, 7];

/** @type {(field: Field, text: string) => number} */
function parseValue({ label, min, max, names }, text) {
  const value = /^\d+$/.test(text) ? Number(text) : (names?.indexOf(text) ?? -1) + min;
  if (value >= min && value <= max) return value;
  throw new SyntaxError(`the ${label} must be from ${min} to ${max}${names ? ` (${names[0]} to ${names.at(-1)})` : ""}, not "${text}"`);
}

/**
 * Returns the values of a list of values, ranges and steps.
 *
 * @param {Field} field
 * @param {string} text
 */
function parseList(field, text) {
  const { label, min, max } = field;
  const count = max - min + 1;
  const values = new Set();
  for (const item of text.split(",")) {
    const [, from = item, to, stride] = /^(\*|\w+)(?:(?<!\*)-(\w+))?(?:\/(\w+))?$/.exec(item) ?? [];
    const first = from === "*" ? min : parseValue(field, from);
    const isOpen = from === "*" || stride !== undefined;
    const last = to === undefined ? (isOpen ? max : first) : parseValue(field, to);
    const step = parseValue({ label: `step of the ${label}`, min: 1, max: count }, stride ?? "1");
    // A range such as FRI-MON wraps around.
    const length = (last - first + count) % count;
    for (let offset = 0; offset <= length; offset += step) values.add(min + ((first - min + offset) % count));
  }
  return values;
}

/**
 * Returns the day from Monday to Friday that is nearest to `target`, within the same month.
 *
 * @param {number} target
 * @param {Day} today
 */
function nearestWorkday(target, { day, weekday, lastDay }) {
  if (target < 1 || target > lastDay) return undefined;
  const targetWeekday = ((weekday - 1 + target - day + 35) % 7) + 1;
  if (targetWeekday === SATURDAY) return target === 1 ? 3 : target - 1;
  if (targetWeekday === SUNDAY) return target === lastDay ? target - 2 : target + 1;
  return target;
}

/** @type {(text: string) => (today: Day) => boolean} */
function parseDays(text) {
  const [, last, offset, fixed, workday] = /^(?:(L)(?:-(\d+))?|(\d+)(?=W))(W)?$/.exec(text) ?? [];
  if (last === undefined && fixed === undefined) {
    const days = parseList(DAY, text);
    return ({ day }) => days.has(day);
  }
  const fixedDay = fixed === undefined ? undefined : parseValue(DAY, fixed);
  const daysBeforeLast = offset === undefined ? 0 : parseValue(OFFSET, offset);
  return (today) => {
    const target = fixedDay ?? today.lastDay - daysBeforeLast;
    return today.day === (workday ? nearestWorkday(target, today) : target);
  };
}

/** @type {(text: string) => (today: Day) => boolean} */
function parseWeekdays(text) {
  const [, name, nth] = /^(\w+)(?:L|#(\w+))$/.exec(text) ?? [];
  if (name === undefined) {
    const weekdays = parseList(WEEKDAY, text === "L" ? "SAT" : text);
    return ({ weekday }) => weekdays.has(weekday);
  }
  const wanted = parseValue(WEEKDAY, name);
  if (nth === undefined) return ({ day, weekday, lastDay }) => weekday === wanted && day + 7 > lastDay;
  const week = parseValue(WEEK, nth);
  return ({ day, weekday }) => weekday === wanted && Math.ceil(day / 7) === week;
}

/**
 * Returns a function that tests whether the expression is due in the minute of a time. Throws if the expression is invalid.
 *
 * @param {string} expression
 * @returns {(time: number) => boolean}
 */
export function parseCron(expression) {
  const fields = expression.trim().toUpperCase().split(/ +/);
  if (fields.length !== 5) throw new SyntaxError("it must have five fields: minute, hour, day of the month, month and weekday");
  const [minuteText = "", hourText = "", dayText = "", monthText = "", weekdayText = ""] = fields;
  const [minutes, hours, months] = [parseList(MINUTE, minuteText), parseList(HOUR, hourText), parseList(MONTH, monthText)];
  const [hasDay, hasWeekday] = [parseDays(dayText), parseWeekdays(weekdayText)];
  const isEitherEnough = dayText !== "*" && weekdayText !== "*";
  return (time) => {
    const date = new Date(time);
    const month = date.getUTCMonth() + 1;
    if (!minutes.has(date.getUTCMinutes()) || !hours.has(date.getUTCHours()) || !months.has(month)) return false;
    const lastDay = new Date(Date.UTC(date.getUTCFullYear(), month, 0)).getUTCDate();
    const today = { day: date.getUTCDate(), weekday: date.getUTCDay() + 1, lastDay };
    return isEitherEnough ? hasDay(today) || hasWeekday(today) : hasDay(today) && hasWeekday(today);
  };
}
