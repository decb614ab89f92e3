// `node:util/types`.

/// <reference path="../polyfills.d.ts" />

import types from "util/support/types.js";

/** @type {(tag: string) => (value: unknown) => boolean} */
const hasTag = (tag) => (value) => Object.prototype.toString.call(value) === `[object ${tag}]`;

export default {
  ...types,
  isDate: hasTag("Date"),
  isRegExp: hasTag("RegExp"),
  isNativeError: (/** @type {unknown} */ value) => value instanceof Error,
  isCryptoKey: hasTag("CryptoKey"),
  isKeyObject: hasTag("KeyObject"),
};
