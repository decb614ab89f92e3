// The key objects of `node:crypto`.

/** @import { Key } from "../../crypto/types.js" */
/** @import { KeyInput } from "./key-formats.js" */

import { toBuffer } from "../binary.js";
import { Buffer } from "../buffer.js";
import { withCode } from "../errors.js";
import { decodeKey, encodeKey, publicHalf, toJwk } from "./key-formats.js";

const OPENSSL_CURVES = { "P-256": "prime256v1", "P-384": "secp384r1", "P-521": "secp521r1" };

/** @type {WeakMap<KeyObject, Key>} */
const asymmetricKeys = /* @__PURE__ */ new WeakMap();

/** @param {KeyObject} object */
export const keyOf = (object) => /** @type {Key} */ (asymmetricKeys.get(object));

export class KeyObject {
  /** @param {Key["type"]} type */
  constructor(type) {
    this.type = type;
  }

  get [Symbol.toStringTag]() {
    return "KeyObject";
  }
}

export class SecretKeyObject extends KeyObject {
  #bytes;

  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    super("secret");
    this.#bytes = Buffer.from(bytes);
  }

  get symmetricKeySize() {
    return this.#bytes.length;
  }

  /** @param {{ format?: "buffer" | "jwk" }} [options] */
  export({ format } = {}) {
    return format === "jwk" ? { kty: "oct", k: this.#bytes.toString("base64url") } : Buffer.from(this.#bytes);
  }
}

class AsymmetricKeyObject extends KeyObject {
  /** @param {Key} key */
  constructor(key) {
    super(key.type);
    asymmetricKeys.set(this, key);
  }

  get asymmetricKeyType() {
    const { namedCurve, modulusLength } = keyOf(this).details;
    return namedCurve ? "ec" : modulusLength ? "rsa" : "ed25519";
  }

  get asymmetricKeyDetails() {
    const { namedCurve, modulusLength, publicExponent } = keyOf(this).details;
    if (namedCurve) return { namedCurve: Reflect.get(OPENSSL_CURVES, namedCurve) };
    return publicExponent ? { modulusLength, publicExponent: BigInt(`0x${toBuffer(publicExponent).toString("hex")}`) } : {};
  }

  /** @param {{ format?: string, type?: string, cipher?: string }} options */
  export({ format, type, cipher }) {
    if (cipher) throw withCode("ERR_OSSL_UNSUPPORTED", new Error("encrypted keys are not supported"));
    return format === "jwk" ? toJwk(keyOf(this)) : encodeKey(keyOf(this), format, type);
  }
}

/** @param {string} message */
const wrongKeyType = (message) => withCode("ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE", new TypeError(message));

/** @type {(input: unknown, wanted: "public" | "private") => Key} */
function toKey(input, wanted) {
  const options = /** @type {KeyInput} */ (typeof input === "object" && input !== null && "key" in input ? input : { key: input });
  if (options.key instanceof SecretKeyObject) throw wrongKeyType(`expected a ${wanted} key, not a secret key`);
  return options.key instanceof KeyObject ? keyOf(options.key) : decodeKey(options, wanted);
}

/** @param {unknown} input */
export const createPublicKey = (input) => new AsymmetricKeyObject(publicHalf(toKey(input, "public")));

/** @param {unknown} input */
export function createPrivateKey(input) {
  const key = toKey(input, "private");
  if (key.type !== "private") throw wrongKeyType("expected a private key, not a public key");
  return new AsymmetricKeyObject(key);
}

/** @type {(key: import("../binary.js").Binary, encoding?: BufferEncoding) => SecretKeyObject} */
export function createSecretKey(key, encoding) {
  const bytes = toBuffer(key, encoding);
  // JWT libraries treat a key that `createPublicKey` rejects as an HMAC secret. With a type of public key that only
  // Node.js supports, anyone who knows that key could then forge a token.
  if (bytes.includes("-----BEGIN ")) throw wrongKeyType("a key in PEM format cannot be a secret key");
  return new SecretKeyObject(bytes);
}
