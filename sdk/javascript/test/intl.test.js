// `Intl` on the test host. `cluster.test.js` compares a node with Node.js on generated cases.

import assert from "node:assert/strict";
import { test } from "node:test";

import * as intl from "../src/intl/index.js";
import { install } from "../src/intl/install.js";

const { Collator, DateTimeFormat, ListFormat, NumberFormat, PluralRules, RelativeTimeFormat } = intl.Intl;

/**
 * Runs a function with the guest's globals.
 *
 * @param {() => unknown} work
 */
function asGuest(work) {
  const undo = install(intl);
  try {
    return work();
  } finally {
    undo();
  }
}

test("locales, keywords and options resolve as in Node.js", () => {
  const cases = [
    () => ["de-de", "iw", "de-US", "sr-Latn-RS", "de-u-nu-thai-hc-h12-co-phonebk"].map((tag) => Intl.DateTimeFormat(tag).resolvedOptions().locale),
    () => Intl.NumberFormat.supportedLocalesOf(["EN-gb", "qq", "fr-u-nu-latn", "en-GB"]),
    () => [(1234.5).toLocaleString(["qq", "de"]), (1234.5).toLocaleString("hi-u-nu-deva"), (1234.5).toLocaleString("ar-EG", { numberingSystem: "latn" })],
    () => [12345678901234567890n.toLocaleString("de"), [1234.5, null, 2n].toLocaleString("de"), Uint16Array.of(1234).toLocaleString("de")],
    () => (1.23).toLocaleString("de-CH", { style: "currency", currency: "CHF", maximumFractionDigits: 2, roundingIncrement: 5 }),
    () => (1.2345).toLocaleString("en", { maximumFractionDigits: 1, maximumSignificantDigits: 4, roundingPriority: "lessPrecision" }),
    () => ["th", "th-u-ca-gregory", "fa"].map((tag) => new Date(1e12).toLocaleDateString(tag, { dateStyle: "long" })),
    () => ["Af", "Äa", "a10", "a9", "Ab"].sort(new Intl.Collator("de-u-co-phonebk-kn").compare),
    () => ["Iİi".toLocaleLowerCase("tr"), "iı".toLocaleUpperCase(["tr"]), new Date(NaN).toLocaleString()],
  ];
  for (const work of cases) assert.deepEqual(asGuest(work), work(), String(work));
});

test("the defaults are en-US and UTC", () => {
  for (const locales of [undefined, [], "default", "und", "qq"]) {
    const { locale, timeZone } = new DateTimeFormat(locales).resolvedOptions();
    assert.deepEqual([locale, timeZone], ["en-US", "UTC"]);
  }
});

test("iso8601, hour12, offsets and zone names follow the current standard", () => {
  const format = (/** @type {string} */ locale, /** @type {Record<string, unknown>} */ options) => new DateTimeFormat(locale, options).format(0);
  assert.equal(format("en", { calendar: "iso8601", era: "short", year: "numeric", month: "short", day: "numeric" }), "Jan 1, 1970 AD");
  assert.equal(new DateTimeFormat("en-u-ca-iso8601").resolvedOptions().calendar, "iso8601");
  assert.equal(format("en", { timeStyle: "short", hour12: false }), "00:00");
  assert.equal(format("de", { hour: "numeric", minute: "numeric", hour12: true }), "12:00 AM");
  assert.equal(format("de", { timeStyle: "long", timeZone: "+05:30" }), "05:30:00 GMT+5:30");
  assert.equal(new DateTimeFormat("en", { timeZone: "asia/kolkata" }).resolvedOptions().timeZone, "Asia/Kolkata");
});

test("an unsupported or invalid option throws an error that names it", () => {
  /** @type {[() => unknown, RegExp][]} */
  const cases = [
    [() => new DateTimeFormat("en", { calendar: "hebrew" }), /^RangeError.*calendar "hebrew"/],
    [() => new DateTimeFormat("ja-u-ca-japanese"), /^RangeError.*calendar "japanese"/],
    [() => new DateTimeFormat("en", { dayPeriod: "long" }), /^RangeError.*dayPeriod/],
    [() => new DateTimeFormat("en", { timeZoneName: "longGeneric" }), /^RangeError.*timeZoneName/],
    [() => new DateTimeFormat("en", { timeZone: "Mars/Olympus" }), /^RangeError.*Mars\/Olympus/],
    [() => new DateTimeFormat("en", { dateStyle: "long", year: "numeric" }), /^TypeError.*dateStyle/],
    [() => new DateTimeFormat("en").format(NaN), /^RangeError: Invalid time value/],
    [() => new DateTimeFormat("en").formatRange(), /^RangeError.*formatRange/],
    [() => new NumberFormat("en_US"), /^RangeError.*en_US/],
    [() => new NumberFormat("en", { style: "unit", unit: "byte" }), /^RangeError.*unit: "byte"/],
    [() => new NumberFormat("en", { style: "currency" }), /^TypeError.*currency/],
    [() => new NumberFormat("de", { numberingSystem: "arab" }), /^RangeError.*numberingSystem "arab"/],
    [() => new PluralRules("en", { notation: "compact" }), /^RangeError.*notation/],
    [() => new RelativeTimeFormat("en").format(1, "decade"), /^RangeError.*decade/],
    [() => new ListFormat("en").format([1]), /^TypeError.*strings/],
    [() => new Collator("en", { usage: "search" }), /^RangeError.*usage/],
    [() => new Collator("en", { collation: "phonebk" }), /^RangeError.*collation "phonebk"/],
    [() => new Collator("en").compare("a".repeat(70_000), "b"), /^RangeError.*65536 bytes/],
    [() => asGuest(() => "a".toLocaleUpperCase("el")), /^RangeError.*use toUpperCase/],
  ];
  for (const [work, message] of cases) assert.throws(work, message, String(work));
});
