// What all tables are made with.

/** `Intl` of Node.js: while a handler under test runs, the global one is the guest's. */
export const Real = Intl;

/** Gives things a number each, and keeps one of those that are alike. */
export class Numbering {
  all = [];
  #numbers = new Map();

  /** The number of what has this key; `make` makes it, the first time. */
  numberOf(key, make) {
    if (!this.#numbers.has(key)) this.#numbers.set(key, this.all.push(make()) - 1);
    return this.#numbers.get(key);
  }
}

/** The ten digits of a numbering system. */
export function digitsOf(numberingSystem) {
  const { format } = new Real.NumberFormat("en", { numberingSystem });
  return Array.from({ length: 10 }, (_, digit) => format(digit));
}
