// Generates the inputs that a node and Node.js must format alike.

/** @import { Case } from "./evaluate.js" */

import { randomOf } from "../random.js";

export const LOCALES = "en-US en-GB en-IN de-DE de-AT fr-FR fr-CA es-ES pt-BR it nl pl cs sv tr ru ar-EG he hi th ja ko zh-CN zh-TW".split(" ");
const ZONES = ["UTC", ...globalThis.Intl.supportedValuesOf("timeZone")];

const WIDTHS = ["long", "short", "narrow"];
const PADDINGS = ["numeric", "2-digit"];
const STYLES = ["full", "long", "medium", "short"];
const DATE_FIELDS = { weekday: WIDTHS, year: PADDINGS, month: [...PADDINGS, ...WIDTHS], day: PADDINGS };
const TIME_FIELDS = { hour: PADDINGS, minute: PADDINGS, second: PADDINGS, timeZoneName: ["short", "long", "shortOffset", "longOffset"] };
const DIGIT_OPTIONS = {
  minimumIntegerDigits: [3, 5],
  minimumFractionDigits: [0, 1, 4],
  maximumFractionDigits: [0, 2, 5],
  minimumSignificantDigits: [1, 3],
  maximumSignificantDigits: [2, 6],
};
const NUMBER_OPTIONS = {
  ...DIGIT_OPTIONS,
  currencyDisplay: ["narrowSymbol", "code", "name"],
  currencySign: ["accounting"],
  useGrouping: [true, false, "min2"],
  signDisplay: ["never", "always", "exceptZero", "negative"],
  roundingMode: ["ceil", "floor", "expand", "trunc", "halfCeil", "halfFloor", "halfTrunc", "halfEven"],
  trailingZeroDisplay: ["stripIfInteger"],
  notation: ["compact", "compact", "scientific", "engineering"],
};
const UNUSUAL_NUMBERS = ["0", "-0", "1", "2", "0.5", "1.005", "2.5", "-0.0004", "999.9996", "999999", "1e21", "1.5e-7", "NaN", "-Infinity"];
const CURRENCIES = ["EUR", "usd", "GBP", "JPY", "CHF", "CNY", "BRL", "KWD", "INR", "SEK", "TRY", "BTC", "DEM"];
const UNITS = ["meter", "kilometer", "mile", "inch", "gram", "kilogram", "pound", "liter", "gallon", "hectare", "second", "hour", "day", "year"];
const TIME_UNITS = ["second", "minutes", "hour", "days", "week", "month", "quarter", "years"];
const ALPHABETS = ["aAäÄåÅáàâæÆeEéèê", "sSßzZžcCčhHdD", "oOöÖøØóœuüłLnñN", "aA 019-_.'€", "иИйЙеЕёЁяґг", "李王张あアか한국😀", "ابتأآ3", "กขเแา", "iIıİyđă"];
/** Daylight saving changes in Berlin and São Paulo, the epoch, and the years -1199, 4821 and 20984. */
const UNUSUAL_TIMES = [Date.UTC(2031, 2, 30, 1), Date.UTC(2031, 9, 26, 1), Date.UTC(2018, 10, 4, 3), 0, -1e14, 9e13, 6e14];

/**
 * Returns cases of every class. Each round has one date for each zone.
 *
 * @param {number} seed
 * @param {number} rounds
 * @param {string[]} locales
 * @returns {Case[]}
 */
export function generateCases(seed, rounds, locales = LOCALES) {
  const { below, chance, pick } = randomOf(seed);
  /** @type {(choices: Record<string, unknown[]>, probability: number) => Record<string, any>} */
  const some = (choices, probability) => Object.fromEntries(Object.entries(choices).flatMap(([name, values]) => (chance(probability) ? [[name, pick(values)]] : [])));
  const number = () => ({ number: chance(0.25) ? pick(UNUSUAL_NUMBERS) : String((below(2e8) - 1e8) / 10 ** below(9)) });

  /** @param {string} timeZone */
  function date(timeZone) {
    /** @type {Record<string, any>} */
    const components = { ...some(DATE_FIELDS, pick([1, 0.5, 0.1])), ...some(TIME_FIELDS, pick([1, 0.5, 0.1])) };
    if (components.year) Object.assign(components, some({ era: WIDTHS }, 0.1));
    if (components.minute) Object.assign(components, some({ fractionalSecondDigits: [1, 2, 3] }, 0.1));
    const fields = chance(0.35) ? some({ dateStyle: STYLES, timeStyle: STYLES }, 0.7) : components;
    /** @type {Record<string, any>} */
    const options = { timeZone, ...fields, ...some({ hourCycle: ["h11", "h12", "h23", "h24"] }, 0.2) };
    const time = chance(0.1) ? pick(UNUSUAL_TIMES) - below(2) : Math.round(pick([below(2.2e12), below(4e11) + 1.5e12, below(6e12) - 2e12]));
    // The methods of dates in Node.js take h11 for h12, and h24 for h23. Its `Intl` does not. Zone names are compared as parts.
    const hasZoneName = "timeZoneName" in fields || ["full", "long"].includes(fields.timeStyle);
    const method = options.hourCycle || hasZoneName || chance(0.5) ? undefined : pick(["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]);
    return { service: "DateTimeFormat", options, values: [time], method };
  }
  function formattedNumber() {
    const style = pick(["decimal", "percent", "currency", "currency", "unit"]);
    const options = { style, currency: pick(CURRENCIES), unit: pick(UNITS), unitDisplay: pick(WIDTHS), compactDisplay: pick(["short", "long"]) };
    const more = some(NUMBER_OPTIONS, pick([0.05, 0.25]));
    if (style === "percent" && more.notation === "compact") delete more.notation;
    if (chance(0.05)) return { service: "NumberFormat", options: { ...options, ...more }, values: ["-1234567890123456789.125"] };
    return { service: "NumberFormat", options: { ...options, ...more }, values: [number()], method: chance(0.2) ? "toLocaleString" : undefined };
  }
  function relativeTime() {
    const value = chance(0.7) ? { number: pick(["-2", "-1", "-0", "0", "1", "2", "3", "5", "-11", "21", "1.5"]) } : number();
    return { service: "RelativeTimeFormat", options: some({ style: WIDTHS, numeric: ["auto"] }, 0.6), values: [value, pick(TIME_UNITS)] };
  }
  function plural() {
    const options = { ...some({ type: ["ordinal"] }, 0.4), ...some({ minimumFractionDigits: [1], maximumSignificantDigits: [2] }, 0.1) };
    return { service: "PluralRules", options, values: [{ number: String(pick([below(12), below(130), below(50) / 10, 1e6])) }] };
  }
  function list() {
    const items = Array.from({ length: below(5) }, () => pick(["Ada", "Isabel", "Otto", "8", "שרה", "李"]));
    return { service: "ListFormat", options: some({ type: ["disjunction", "unit"], style: WIDTHS }, 0.6), values: [items] };
  }
  function comparison() {
    const alphabet = [...pick(ALPHABETS)];
    const word = () => Array.from({ length: below(4) }, () => pick(alphabet)).join("");
    const options = some({ numeric: [true], sensitivity: ["base", "accent", "case"], ignorePunctuation: [true], caseFirst: ["upper"] }, 0.2);
    const prefix = word();
    return { service: "Collator", options, values: [prefix + word(), prefix + word()], method: chance(0.5) ? "localeCompare" : undefined };
  }

  const others = [formattedNumber, formattedNumber, formattedNumber, relativeTime, plural, list, comparison];
  const round = () => ZONES.flatMap((zone) => [date(zone), pick(others)(), pick(others)()]);
  return Array.from({ length: rounds }, round).flatMap((cases) => cases.map((input) => ({ ...input, locale: pick(locales) })));
}
