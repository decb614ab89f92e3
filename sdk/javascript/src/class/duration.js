// Durations, given as milliseconds or as text such as "15m" and "1 hour 30 minutes".

/** @type {[RegExp, number][]} */
const UNITS = [
  [/^(ms|milliseconds?)$/, 1],
  [/^(s|secs?|seconds?)$/, 1000],
  [/^(m|mins?|minutes?)$/, 60_000],
  [/^(h|hrs?|hours?)$/, 3_600_000],
  [/^(d|days?)$/, 86_400_000],
  [/^(w|weeks?)$/, 604_800_000],
];

/** Numbers in this range are dates from 2001 to 2286. As durations they would exceed 30 years. */
const [DATES_START, DATES_END] = [1e12, 1e13];

/** @param {string} text */
function parse(text) {
  let total = 0;
  const rest = text.toLowerCase().replace(/(\d+(?:\.\d+)?)\s*([a-z]+)/g, (_, amount, unit) => {
    total += amount * (UNITS.find(([names]) => names.test(unit))?.[1] ?? NaN);
    return "";
  });
  return rest.trim() === "" && text.trim() !== "" ? total : NaN;
}

/**
 * Returns a duration in whole milliseconds.
 *
 * @param {unknown} duration
 * @param {string} subject Names the value in an error.
 */
export function millisecondsOf(duration, subject) {
  if (typeof duration === "string" && /\d\s*M(?![A-Za-z])/.test(duration)) {
    throw new RangeError(`${subject} is ambiguous, because "M" can mean minutes or months: write "m" for minutes, or use days, got "${duration}"`);
  }
  if (typeof duration === "number" && duration >= DATES_START && duration < DATES_END) {
    throw new RangeError(`${subject} is a duration, but ${duration} looks like a point in time: subtract Date.now(), or pass a Date where one is allowed`);
  }
  const time = typeof duration === "string" ? parse(duration) : duration;
  if (typeof time === "number" && time >= 0 && time <= Number.MAX_SAFE_INTEGER) return Math.round(time);
  const given = typeof duration === "string" ? `"${duration}"` : typeof duration === "object" && duration !== null ? "an object" : String(duration);
  throw new RangeError(`${subject} must be a number of milliseconds or a duration such as "30s", "15m", "2h" or "7d", got ${given}`);
}
