/** The host's cryptographic primitives, as documented in `wit/crypto.wit`. An error has a `CryptoError` as its `payload`. */
declare module "shardloom:shard/crypto@0.1.0" {
  type Bytes = Uint8Array;
  export type CryptoError = { tag: "invalid-key" | "invalid" | "failed"; val: string };
  export type HashAlgorithm = "sha1" | "sha256" | "sha384" | "sha512";
  export type NamedCurve = "p256" | "p384" | "p521";
  export type AesMode =
    | { tag: "gcm"; val: { iv: Bytes; additionalData: Bytes; tagBytes: number } }
    | { tag: "cbc"; val: Bytes }
    | { tag: "ctr"; val: { counter: Bytes; counterBits: number } }
    | { tag: "key-wrap" };
  export type RsaPadding = { tag: "pkcs1" } | { tag: "pss"; val: number };

  export function digest(hash: HashAlgorithm, data: Bytes): Bytes;
  export function hmac(hash: HashAlgorithm, key: Bytes, data: Bytes): Bytes;
  export function hkdf(hash: HashAlgorithm, key: Bytes, salt: Bytes, info: Bytes, length: number): Bytes;
  export function pbkdf2(hash: HashAlgorithm, password: Bytes, salt: Bytes, iterations: number, length: number): Bytes;
  export function scrypt(password: Bytes, salt: Bytes, cost: number, blockSize: number, parallelism: number, length: number): Bytes;
  export function aesEncrypt(mode: AesMode, key: Bytes, data: Bytes): Bytes;
  export function aesDecrypt(mode: AesMode, key: Bytes, data: Bytes): Bytes;
  export function rsaGenerate(modulusBits: number, exponent: number): Bytes;
  export function rsaSign(padding: RsaPadding, hash: HashAlgorithm, privateKey: Bytes, data: Bytes): Bytes;
  export function rsaVerify(padding: RsaPadding, hash: HashAlgorithm, publicKey: Bytes, data: Bytes, signature: Bytes): boolean;
  export function rsaOaepEncrypt(hash: HashAlgorithm, publicKey: Bytes, label: Bytes, data: Bytes): Bytes;
  export function rsaOaepDecrypt(hash: HashAlgorithm, privateKey: Bytes, label: Bytes, data: Bytes): Bytes;
  export function ecGenerate(curve: NamedCurve): Bytes;
  export function ecPublicKey(curve: NamedCurve, privateKey: Bytes): Bytes;
  export function ecNormalize(curve: NamedCurve, publicKey: Bytes): Bytes;
  export function ecdsaSign(curve: NamedCurve, hash: HashAlgorithm, privateKey: Bytes, data: Bytes): Bytes;
  export function ecdsaVerify(curve: NamedCurve, hash: HashAlgorithm, publicKey: Bytes, data: Bytes, signature: Bytes): boolean;
  export function ecdh(curve: NamedCurve, privateKey: Bytes, publicKey: Bytes): Bytes;
  export function ed25519PublicKey(privateKey: Bytes): Bytes;
  export function ed25519Sign(privateKey: Bytes, data: Bytes): Bytes;
  export function ed25519Verify(publicKey: Bytes, data: Bytes, signature: Bytes): boolean;
  export function x25519PublicKey(privateKey: Bytes): Bytes;
  export function x25519(privateKey: Bytes, publicKey: Bytes): Bytes;
}
