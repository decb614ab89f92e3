// `node:crypto`: hashes, HMAC, key derivation, signatures and random values. Ciphers and key generation are in `subtle`.

export * from "./crypto/hashes.js";
export { KeyObject, createPrivateKey, createPublicKey, createSecretKey } from "./crypto/keys.js";
export * from "./crypto/random.js";
export * from "./crypto/signatures.js";

export const webcrypto = /* @__PURE__ */ (() => crypto)();
export const subtle = /* @__PURE__ */ (() => crypto.subtle)();
