// `node:fs`. A component has no files. Packages often probe for an optional one when they load.

export const existsSync = () => false;
