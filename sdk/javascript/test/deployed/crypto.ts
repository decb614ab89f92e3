// Uses `crypto.subtle` in top-level code and in calls.

import { scryptAsync } from "@noble/hashes/scrypt.js";
import { json, methods } from "@shardloom/guest";

const { subtle } = crypto;
const encode = (text: string) => new TextEncoder().encode(text);
const bytesOf = (buffer: ArrayBuffer) => [...new Uint8Array(buffer)];

const password = await subtle.importKey("raw", encode(process.env.PASSWORD), "PBKDF2", false, ["deriveKey", "deriveBits"]);
const stretching = (iterations: number) => ({ name: "PBKDF2", hash: "SHA-256", salt: encode("salt"), iterations });
const key = await subtle.deriveKey(stretching(20_000), password, { name: "AES-GCM", length: 256 }, false, ["encrypt"]);

export const handler = methods({
  encrypt: async (request) => json(bytesOf(await subtle.encrypt({ name: "AES-GCM", iv: new Uint8Array(12) }, key, request.body))),
  async sign(request) {
    const algorithm = { ...request.json(), publicExponent: Uint8Array.of(1, 0, 1) };
    const { privateKey, publicKey } = await subtle.generateKey(algorithm, false, ["sign", "verify"]);
    return json({ jwk: await subtle.exportKey("jwk", publicKey), signature: bytesOf(await subtle.sign(algorithm, privateKey, encode("text"))) });
  },
  scrypt: async () => json([...(await scryptAsync("secret", "salt", { N: 16384, r: 8, p: 1 }))]),
  invalid: () => subtle.deriveBits(stretching(0), password, 256).then(String, String),
  endless: () => subtle.deriveBits(stretching(0xffff_ffff), password, 256).then(String, String),
});
