// Puts `Intl`, and all methods that go by a locale, in the place of those that the engine has. Those of QuickJS pass over the locale.

/** Installs the module `index.js`, unless the build has left it out. Returns a function that undoes this. */
export function install(intl = undefined) {
  function number(locales, options) {
    return needed(intl, "toLocaleString").formatNumber(this.valueOf(), locales, options);
  }
  function compare(other, locales, options) {
    return needed(intl, "localeCompare").compareTexts(this, other, locales, options);
  }
  function date(name) {
    function text(locales, options) {
      return needed(intl, name).formatDate(this, name, locales, options);
    }
    return [Date.prototype, name, text];
  }
  const own = [
    [globalThis, "Intl", intl?.Intl ?? {}],
    [Number.prototype, "toLocaleString", number],
    [BigInt.prototype, "toLocaleString", number],
    [Array.prototype, "toLocaleString", listed],
    [Object.getPrototypeOf(Uint8Array.prototype), "toLocaleString", listed],
    date("toLocaleString"),
    date("toLocaleDateString"),
    date("toLocaleTimeString"),
    [String.prototype, "localeCompare", compare],
    [String.prototype, "toLocaleLowerCase", lowered],
    [String.prototype, "toLocaleUpperCase", raised],
  ];
  const put = (object, name, value) => Object.defineProperty(object, name, { value, configurable: true, writable: true });
  const before = own.map(([object, name]) => [object, name, object[name]]);
  for (const one of own) put(...one);
  return () => before.forEach((one) => put(...one));
}

/** A part that a method needs, which the build may have left out. */
function needed(part, method) {
  if (part === undefined) throw new TypeError(`${method} is not in this component. To bundle it, use its literal name in a source file`);
  return part;
}

function listed(locales, options) {
  return Array.from(this, (value) => value?.toLocaleString(locales, options) ?? "").join(",");
}

/** Whether the language has an i with a dot and one without. Those that have other rules of their own are refused. */
function isTurkic(locales, refused) {
  const [language] = String([locales].flat()[0] ?? "").toLowerCase().split("-");
  if (refused.includes(language)) throw new RangeError(`components do not support case mapping for "${language}": use toUpperCase or toLowerCase`);
  return language === "tr" || language === "az";
}

function lowered(locales) {
  return (isTurkic(locales, ["lt"]) ? `${this}`.replace(/İ|I\u0307/g, "i").replaceAll("I", "ı") : `${this}`).toLowerCase();
}

function raised(locales) {
  return (isTurkic(locales, ["el", "lt"]) ? `${this}`.replaceAll("i", "İ") : `${this}`).toUpperCase();
}
