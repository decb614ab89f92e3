// `node:timers`, and the globals `setImmediate` and `clearImmediate`.

/** @type {(callback: (...args: unknown[]) => void, ...args: unknown[]) => ReturnType<typeof setTimeout>} */
export const setImmediate = (callback, ...args) => setTimeout(callback, 0, ...args);

/** @param {ReturnType<typeof setTimeout>} immediate */
export const clearImmediate = (immediate) => clearTimeout(immediate);
