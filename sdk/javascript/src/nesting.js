// The limit on the nesting of values that are stored or sent.

/**
 * Maximum levels of objects and collections in one value. The stack alone would be no safe limit: a value that only just
 * fits when it is written could overflow the stack of its reader.
 */
export const NESTING_MAX = 1000;

/** @param {string} subject */
export const tooDeep = (subject) => new RangeError(`${subject} is nested more than ${NESTING_MAX} levels deep`);
