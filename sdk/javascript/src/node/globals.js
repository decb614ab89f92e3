// The globals of Node.js. `bin/globals.js` selects the ones that a bundle uses.

export { Buffer } from "./buffer.js";
export { default as process } from "./process.js";
export { clearImmediate, setImmediate } from "./timers.js";

export const global = globalThis;
