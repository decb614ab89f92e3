// The schedule of a Wrangler project's cron triggers. `tests/durable-objects` runs them on nodes.

import assert from "node:assert/strict";
import { test } from "node:test";

import { MINUTE_MS, dueRuns } from "../src/cloudflare/cron/due.js";
import { parseCron } from "../src/cloudflare/cron/expression.js";

// A local time must not change any result.
process.env.TZ = "Pacific/Chatham";

const DAY_MS = 1440 * MINUTE_MS;
const range = (length) => Array.from({ length }, (_, index) => index);

/** Returns the days of a month, given as `YYYY-MM`, on which the last three fields are due. */
function daysOf(month, fields) {
  const times = range(31).map((index) => Date.parse(`${month}-01`) + index * DAY_MS);
  return times.filter(parseCron(`0 0 ${fields}`)).map((time) => new Date(time).toISOString()).filter((text) => text.startsWith(month)).map((text) => Number(text.slice(8, 10)));
}

test("lists, ranges and steps select minutes and hours", () => {
  const minutes = { "*/20": [0, 20, 40], "5/25": [5, 30, 55], "10-30/10,7": [7, 10, 20, 30], "58-1": [0, 1, 58, 59], "50-10/15": [5, 50], "07": [7] };
  for (const [field, expected] of Object.entries(minutes)) {
    assert.deepEqual(range(60).filter((minute) => parseCron(`${field} * * * *`)(minute * MINUTE_MS)), expected, field);
  }
  assert.deepEqual(range(1440).filter((minute) => parseCron("1  23-1 * * *")(minute * MINUTE_MS)), [1, 61, 1381]);
});

test("days follow Cloudflare's dialect", () => {
  // May 2027 starts on a Saturday. January 2027 ends on a Sunday.
  const cases = [
    ["2027-05", "* * 1", [2, 9, 16, 23, 30]],
    ["2027-05", "* * 7", [1, 8, 15, 22, 29]],
    ["2027-05", "* * L", [1, 8, 15, 22, 29]],
    ["2027-05", "* may sat-Sun", [1, 2, 8, 9, 15, 16, 22, 23, 29, 30]],
    ["2027-05", "* JUN-APR *", []],
    ["2027-05", "*/10 */2 *", [1, 11, 21, 31]],
    ["2027-05", "4 * MON", [3, 4, 10, 17, 24, 31]],
    ["2027-05", "* * 6L", [28]],
    ["2027-05", "* * tueL", [25]],
    ["2027-05", "* * FRI#1", [7]],
    ["2027-05", "* * 2#5", [31]],
    ["2027-05", "* * 3#5", []],
    ["2027-05", "1W * *", [3]],
    ["2027-05", "8W * *", [7]],
    ["2027-05", "9W * *", [10]],
    ["2027-05", "12W * *", [12]],
    ["2027-05", "L-2 * *", [29]],
    ["2027-05", "L-2W * *", [28]],
    ["2027-01", "LW * *", [29]],
    ["2027-02", "30W * *", []],
    ["2027-02", "L * *", [28]],
    ["2028-02", "L * *", [29]],
  ];
  for (const [month, fields, expected] of cases) assert.deepEqual(daysOf(month, fields), expected, `${fields} in ${month}`);
});

test("an invalid expression throws", () => {
  const minutes = ["60", "*/0", "1,", "-1", "1-", "*-5", "1.5", "L", "MON"].map((field) => `${field} * * * *`);
  const days = ["0", "32W", "W", "L-31", "1,L", "?"].map((field) => `* * ${field} * *`);
  const weekdays = ["0", "8", "MONDAY", "2#6", "2#", "JAN", "1,2L"].map((field) => `* * * * ${field}`);
  for (const expression of ["", "@daily", "* * * *", "* * * * * *", "* 24 * * *", "* * * 13 *", ...minutes, ...days, ...weekdays]) {
    assert.throws(() => parseCron(expression), SyntaxError, expression);
  }
});

test("a late tick starts each cron once, unless its run is too late", () => {
  const crons = new Map(["* * * * *", "5 * * * *", "6 * * * *"].map((cron) => [cron, parseCron(cron)]));
  const runs = (previous, current) => dueRuns(crons, previous * MINUTE_MS, current * MINUTE_MS).map(({ cron, scheduledTime }) => `${cron[0]}@${scheduledTime / MINUTE_MS}`);
  assert.deepEqual(runs(4, 5), ["*@5", "5@5"]);
  assert.deepEqual(runs(5, 5), []);
  assert.deepEqual(runs(5, 9), ["*@9", "6@6"]);
  assert.deepEqual(runs(0, 20), ["*@20", "6@6"]);
});
