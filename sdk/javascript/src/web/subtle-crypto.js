// Adds `crypto.subtle`. It is separate from `crypto.js`, so that a handler that needs only random values does not contain it.

import { subtle } from "../crypto/subtle.js";
import { Crypto } from "./crypto.js";

Object.defineProperty(Crypto.prototype, "subtle", { get: () => subtle, configurable: true, enumerable: true });

export { CryptoKey } from "../crypto/key.js";
export { SubtleCrypto } from "../crypto/subtle.js";
