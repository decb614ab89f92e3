// `self`.

export const self = globalThis;
