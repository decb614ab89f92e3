// How a locale writes numbers and money: the table of `src/intl/numbers.js`, read off what Node.js writes.

import { Numbering, Real, digitsOf } from "./sampling.js";

const OF_NUMBER = ["integer", "group", "decimal", "fraction"];
/** A code that no currency has: it stands for all such. */
const UNKNOWN = "QQQ";

export function numbersOf(name) {
  const shapes = new Numbering();
  const formatOf = (options) => new Real.NumberFormat(name, options);
  const shape = (options) => {
    const format = formatOf(options);
    const symbol = format.formatToParts(1).find((part) => part.type === "currency")?.value;
    const sample = [1234567.5, -1, NaN].map((value) => format.format(value).replace(symbol, "\0")).join();
    return [symbol, shapes.numberOf(`${options.style} ${sample}`, () => shapeOf((more) => formatOf({ ...options, ...more })))];
  };
  const currencyOf = (currency) => {
    const ways = ["symbol", "narrowSymbol", "code"].map((currencyDisplay) => {
      const options = { style: "currency", currency, currencyDisplay };
      const [symbol, standard] = shape(options);
      return [symbol === currency ? null : symbol, standard, shape({ ...options, currencySign: "accounting" })[1]];
    });
    return [formatOf({ style: "currency", currency }).resolvedOptions().maximumFractionDigits, ...ways];
  };
  const other = currencyOf(UNKNOWN);
  const special = currencies().map((code) => [code, currencyOf(code)]).filter(([, own]) => JSON.stringify(own) !== JSON.stringify(other));
  const { locale, numberingSystem } = formatOf().resolvedOptions();
  return {
    locale,
    numberingSystem,
    digits: digitsOf(numberingSystem),
    decimal: shape({ style: "decimal" })[1],
    percent: shape({ style: "percent" })[1],
    currencies: { ...Object.fromEntries(special), other },
    shapes: shapes.all,
  };
}

let known;

/** The codes of all currencies, past ones included. */
function currencies() {
  if (known !== undefined) return known;
  const names = new Real.DisplayNames("en", { type: "currency", fallback: "none" });
  const letters = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"];
  const codes = letters.flatMap((first) => letters.flatMap((second) => letters.map((third) => first + second + third)));
  return (known = codes.filter((code) => names.of(code) !== undefined));
}

/** What stands around a number, by its kind and its sign, and what stands between its digits. */
function shapeOf(formatOf) {
  const [plain, signed] = [formatOf({ minimumFractionDigits: 1 }), formatOf({ signDisplay: "always" })];
  const around = (format, value) => {
    const parts = format.formatToParts(value).map(({ type, value }) => (OF_NUMBER.includes(type) ? ["number"] : type === "currency" ? [type] : [type, value]));
    return parts.filter(([type], at) => type !== "number" || parts[at - 1]?.[0] !== "number");
  };
  const signs = (value) => ({ none: around(plain, value), minus: around(plain, -value), plus: around(signed, value) });
  const texts = (value, wanted) => plain.formatToParts(value).filter(({ type }) => type === wanted).map((part) => part.value);
  const lengths = (value) => texts(value, "integer").map((digits) => [...digits].length);
  const firstGrouped = Array.from({ length: 9 }, (_, power) => lengths(10 ** power)).find((groups) => groups.length > 1);
  return {
    finite: signs(1),
    infinite: signs(Infinity),
    nan: signs(NaN),
    decimal: texts(1, "decimal")[0],
    group: texts(1e12, "group")[0],
    sizes: lengths(1e12).reverse().slice(0, 2),
    groupedFrom: firstGrouped?.reduce((sum, length) => sum + length),
  };
}
