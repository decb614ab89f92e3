// Node.js's name for the global object.

export const global = globalThis;
