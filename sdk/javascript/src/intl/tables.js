// What a guest knows of locales and time zones. QuickJS knows nothing: `bin/intl` takes tables from Node.js, for the build and for tests.

/** What counts where a handler names no locale, whatever the machine's is. */
export const LOCALE_DEFAULT = "en-US";

/** `find(kind, name)` gives a table, or undefined; names are in lower case. The build and the tests put their own in place. */
export const tables = { find: () => undefined };

/** The table of a kind for the `locales` that the standard's functions take. */
export function tableOf(kind, locales) {
  const given = String((Array.isArray(locales) ? locales[0] : locales) ?? LOCALE_DEFAULT);
  // No engine has data for these two tags, so the standard resolves them to the default locale.
  const name = given === "default" || given === "und" ? LOCALE_DEFAULT : given;
  const table = tables.find(kind, name.toLowerCase());
  if (table === undefined) {
    throw new RangeError(`the locale ${name} is not in this component. To bundle it, name it in a source file, for example: const LOCALES = ["de-DE", "fr"]`);
  }
  if (table.lacks !== undefined) throw lacking(table.lacks, table.instead);
  return table;
}

/** The error for what the standard has, and a guest has not. */
export function lacking(what, instead = "omit it, or use a package that supports it") {
  return new RangeError(`components do not support ${what}: ${instead}`);
}

/** Refuses these options, unless they are not given or have the value that changes nothing. */
export function refuseOptions(options, harmless) {
  for (const [name, value] of Object.entries(harmless)) {
    if (options[name] !== undefined && options[name] !== value) throw lacking(`the option ${name}: ${JSON.stringify(options[name])}`);
  }
}

/** An option that is one of some words. */
export function choice(options, name, words, otherwise) {
  if (options[name] === undefined) return otherwise;
  const word = String(options[name]);
  if (!words.includes(word)) throw new RangeError(`${name} must be one of ${words.join(", ")}, got ${word}`);
  return word;
}

/** Decimal digits as a locale writes them. */
export function inDigits(text, digits) {
  return digits[0] === "0" ? text : Array.from(text, (digit) => digits[digit]).join("");
}

/** A class of `Intl` as the standard has it: it may be called without `new`, and tells which locales it has. */
export function service(kind, Class) {
  Class.supportedLocalesOf = (locales) => [locales ?? []].flat().filter((name) => tables.find(kind, String(name).toLowerCase()) !== undefined);
  return new Proxy(Class, { apply: (_, __, given) => new Class(...given) });
}

/** What is left of an object without its undefined values. */
export function defined(object) {
  return Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined));
}
