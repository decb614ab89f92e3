// The types that the modules of `crypto.subtle` share.

import type { HashAlgorithm } from "shardloom:shard/crypto@0.1.0";

export type KeyUsage = "encrypt" | "decrypt" | "sign" | "verify" | "deriveKey" | "deriveBits" | "wrapKey" | "unwrapKey";
export type KeyType = "secret" | "public" | "private";
export type KeyFormat = "raw" | "spki" | "pkcs8" | "jwk";

export interface Hash {
  name: string;
  /** The name in the host interface. */
  id: HashAlgorithm;
  blockBits: number;
  /** The end of a JWK's `alg`, as in `RS256`. */
  jwkSuffix: string;
}

export type JwkText = "alg" | "crv" | "d" | "dp" | "dq" | "e" | "k" | "kty" | "n" | "p" | "q" | "qi" | "use" | "x" | "y";
export type Jwk = { [member in JwkText]?: string } & { ext?: boolean; key_ops?: string[]; oth?: unknown };

/** A key without its permissions. */
export interface KeyMaterial {
  type: KeyType;
  /** The key in the encoding of the host interface. */
  bytes: Uint8Array;
  /** The members of `CryptoKey.algorithm` other than `name`. */
  details: { hash?: Hash; length?: number; namedCurve?: string; modulusLength?: number; publicExponent?: Uint8Array };
}

/** The internal slots of a `CryptoKey`. */
export interface Key extends KeyMaterial {
  algorithm: Algorithm;
  extractable: boolean;
  usages: KeyUsage[];
}

export type KeyData = { format: "raw" | "spki" | "pkcs8"; bytes: Uint8Array } | { format: "jwk"; jwk: Jwk };

/** The caller's algorithm dictionary. */
export type Parameters = Record<string, unknown>;

/**
 * The operations of an algorithm. Each takes the caller's parameters, converts the members that it needs, and returns the function that
 * does the work. The standard requires these two phases, so that errors in parameters come before errors in keys.
 */
export interface Operations {
  encrypt(parameters: Parameters): (key: Key, data: Uint8Array) => Uint8Array;
  decrypt(parameters: Parameters): (key: Key, data: Uint8Array) => Uint8Array;
  wrapKey(parameters: Parameters): (key: Key, data: Uint8Array) => Uint8Array;
  unwrapKey(parameters: Parameters): (key: Key, data: Uint8Array) => Uint8Array;
  sign(parameters: Parameters): (key: Key, data: Uint8Array) => Uint8Array;
  verify(parameters: Parameters): (key: Key, data: Uint8Array, signature: Uint8Array) => boolean;
  deriveBits(parameters: Parameters): (key: Key, bits: number | null) => Uint8Array;
  /** The result is a secret key, or a private key followed by its public key. */
  generateKey(parameters: Parameters): () => [KeyMaterial] | [KeyMaterial, KeyMaterial];
  importKey(parameters: Parameters): (data: KeyData) => KeyMaterial;
  /** The result is the number of bits to derive for a key, or null for all that there are. */
  getKeyLength(parameters: Parameters): () => number | null;
}

export interface Algorithm extends Partial<Operations> {
  name: string;
  /** The usages that each type of key can have. */
  usages: { [type in KeyType]?: KeyUsage[] };
  formats: KeyFormat[];
  /** Absent if the algorithm's keys are never extractable. `format` is one of `formats`, and fits the key's type. */
  exportKey?(format: KeyFormat, key: Key): Uint8Array | Jwk;
}
