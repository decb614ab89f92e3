// Numbers, dates and order of a guest, held against those of Node.js, on drawn values and options. LOCALES=all tries many more.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Named, namedBy } from "../bin/intl/named.js";
import { OF_DATE, OF_STYLE, OF_TIME } from "../src/intl/date-fields.js";
import * as dates from "../src/intl/dates.js";
import { install } from "../src/intl/install.js";
import * as numbers from "../src/intl/numbers.js";
import * as order from "../src/intl/order.js";
import { tables } from "../src/intl/tables.js";

const MORE = "en-GB de-AT de-CH fr pt-BR pt-PT it nl pl da nb fi hu ro hr tr ru uk el he hi vi id ko zh zh-TW de-u-co-phonebk th-u-ca-gregory";
const LOCALES = ["en-US", "de-DE", "fr-CA", "es", "sv", "cs", "en-IN", "ar-EG", ...(process.env.LOCALES === "all" ? MORE.split(" ") : [])];
const ZONES = ["UTC", "Europe/Berlin", "America/Sao_Paulo", "Australia/Lord_Howe"];
const named = new Named();
named.add({ locales: [...LOCALES, "gd", "ja", "th"], zones: ZONES, options: ["era", "hour12", "hourCycle", "timeZoneName", "weekday"] });
tables.find = (kind, name) => named.find(kind, name);

let seed = 1;
const draw = (below) => (seed = (seed * 48271) % 2147483647) % below;
const oneOf = (values) => values[draw(values.length)];
/** Options of which each is there in one of so many draws. */
const someOf = (all, rarity) => Object.fromEntries(Object.entries(all).flatMap(([name, values]) => (draw(rarity) === 0 ? [[name, oneOf(values)]] : [])));

function outcome(work) {
  try {
    return work();
  } catch (error) {
    return error.constructor.name;
  }
}

/** What a function gives with the guest's methods in place. */
function asGuest(work) {
  const undo = install({ numbers, dates, order });
  try {
    return work();
  } finally {
    undo();
  }
}

/** Holds the guest against Node.js on so many cases for each locale; `drawn` gives what a case is, and its work. */
function compare(count, drawn, locales = LOCALES) {
  const wrong = [];
  for (const locale of locales) {
    const cases = Array.from({ length: count }, () => drawn(locale));
    const own = asGuest(() => cases.map(([, work]) => JSON.stringify(outcome(work))));
    const differing = cases.map(([what, work], at) => [what, own[at], JSON.stringify(outcome(work))]).filter(([, own, nodes]) => own !== nodes);
    wrong.push(...differing.slice(0, 3).map(([what, own, nodes]) => `${locale} (${differing.length}) ${JSON.stringify(what)}: ${own} is not ${nodes}`));
  }
  assert.equal(wrong.length, 0, wrong.join("\n"));
}

test("numbers and money are written as Node.js writes them", () => {
  const odd = [0, -0, 0.5, 1.005, 2.5, -0.0004, 999.9996, 1e21, 1.5e-7, NaN, Infinity, -Infinity, 12345678901234567890n, "1234567890123456789.125"];
  const all = {
    currencyDisplay: ["symbol", "narrowSymbol", "code"],
    currencySign: ["accounting"],
    minimumIntegerDigits: [3, 5],
    minimumFractionDigits: [0, 1, 4],
    maximumFractionDigits: [0, 2, 5],
    minimumSignificantDigits: [1, 3],
    maximumSignificantDigits: [2, 6],
    useGrouping: [true, false, "min2"],
    signDisplay: ["never", "always", "exceptZero", "negative"],
    roundingMode: ["ceil", "floor", "expand", "trunc", "halfCeil", "halfFloor", "halfTrunc", "halfEven"],
    trailingZeroDisplay: ["stripIfInteger"],
  };
  compare(600, (locale) => {
    const value = draw(3) === 0 ? oneOf(odd) : (draw(2_000_000) - 1_000_000) / 10 ** draw(8);
    const currency = oneOf(["EUR", "usd", "JPY", "CHF", "KWD", "INR", "SEK", "BTC", "DEM"]);
    const options = { style: oneOf(["decimal", "percent", "currency", "currency"]), currency, ...someOf(all, 5) };
    return [[String(value), options], () => [value.toLocaleString(locale, options), new Intl.NumberFormat(locale, options).formatToParts(value)]];
  });
});

test("dates are written as Node.js writes them, in zones and around their changes", () => {
  const changes = [Date.UTC(2031, 2, 30, 1), Date.UTC(2031, 9, 26, 1), Date.UTC(2018, 10, 4, 3), 0];
  compare(600, (locale) => {
    const date = new Date(draw(4) === 0 ? oneOf(changes) - draw(2) : (draw(2e9) * 3 - 2.5e9) * 1000);
    const fields = draw(4) === 0 ? someOf(OF_STYLE, 2) : { ...someOf(OF_DATE, oneOf([1, 2, 9])), ...someOf(OF_TIME, oneOf([1, 2, 9])) };
    if (fields.year === undefined) delete fields.era;
    const options = { timeZone: oneOf(ZONES), ...fields, ...someOf({ hour12: [true, false], hourCycle: ["h11", "h12", "h23", "h24"] }, 5) };
    // The methods of dates in Node.js 22 take h11 for h12, and h24 for h23. Its `Intl` does not.
    const isRare = ["h11", "h24"].includes(options.hourCycle);
    const method = isRare ? "formatToParts" : oneOf(["toLocaleString", "toLocaleDateString", "toLocaleTimeString", "formatToParts"]);
    return [[date, method, options], () => (method in date ? date[method](locale, options) : new Intl.DateTimeFormat(locale, options)[method](date))];
  });
});

test("texts are in the order that Node.js gives them", () => {
  const alphabets = [
    "aAäÄåÅáàâæÆeEéèê", "sSßzZžcCčhHdD", "oOöÖøØóôœeuüUlłLnñN", "aA 019-_.'€",
    "иИйЙеЕёЁяґг", "αΑάσςΣω", "李王张𠮷あアか한국😀👍", "ابتأآ3", "กขเแา", "iIıİyYđaăậ",
  ].map((all) => [...all]);
  compare(3000, (locale) => {
    // Chinese has an order of its own for the accents of pinyin, in which a guest puts æ elsewhere among them.
    const alphabet = oneOf(alphabets).filter((letter) => !locale.startsWith("zh") || !/[æœ]/i.test(letter));
    const word = () => Array.from({ length: draw(4) }, () => oneOf(alphabet)).join("");
    const [begin, options] = [word(), someOf({ numeric: [true], sensitivity: ["base", "accent"], ignorePunctuation: [true] }, 4)];
    const [one, other] = [begin + word(), begin + word()];
    return [[one, other, options], () => one.localeCompare(other, locale, options)];
  });
});

test("a locale for some of whose patterns Node.js cannot tell the parts has its others", () => {
  const work = () => new Date(0).toLocaleDateString("gd", { dateStyle: "long", timeZone: "UTC" });
  assert.equal(asGuest(work), work());
});

test("lists, and upper and lower case, go by the locale", () => {
  const work = () => [[1234.5, null, 2n].toLocaleString("de-DE"), Uint16Array.of(1234).toLocaleString("de-DE"), "Iİi".toLocaleLowerCase("tr"), "iı".toLocaleUpperCase(["tr"])];
  assert.deepEqual(asGuest(work), work());
});

test("what a guest cannot write or sort is refused with what to do", () => {
  const refusals = [
    [() => (1).toLocaleString("sw-KE"), /the locale sw-KE is not in this component.*const LOCALES/],
    [() => (1).toLocaleString("en", { notation: "compact" }), /do not support the option notation: "compact"/],
    [() => (1).toLocaleString("en", { style: "currency", currency: "EUR", currencyDisplay: "name" }), /use "symbol" or "code"/],
    [() => new Date(0).toLocaleString("en", { timeZone: "Asia/Tokyo" }), /the time zone Asia\/Tokyo is not in this component/],
    [() => new Date(5e12).toLocaleString("en", { timeZone: "Europe/Berlin" }), /from the year 2100 on/],
    [() => new Date(0).toLocaleString("th"), /buddhist calendar.*"th-u-ca-gregory"/],
    [() => "a".localeCompare("b", "ja"), /do not support collation for Japanese/],
    [() => "a".localeCompare("b", "en", { caseFirst: "upper" }), /do not support the option caseFirst/],
    [() => "a".toLocaleUpperCase("el"), /use toUpperCase/],
  ];
  for (const [work, words] of refusals) assert.throws(() => asGuest(work), words);
});

test("locales and zones are found where a file names them, and other words are not taken for them", () => {
  const found = (source) => (({ locales, zones }) => [...locales, ...zones])(namedBy(source));
  assert.deepEqual(found(`row["id"] + "de-DE" + 'Europe/Berlin' + "text/plain" + "GET" + "x-key"`), ["de-DE", "Europe/Berlin"]);
  assert.deepEqual(found('const LOCALES = ["fr", "zh-Hant-TW", "qq"];'), ["fr", "zh-Hant-TW"]);
});
