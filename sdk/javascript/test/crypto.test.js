// `crypto.subtle` on the test host, compared in both directions with the WebCrypto of Node.js, which uses OpenSSL.

import assert from "node:assert/strict";
import { randomBytes, webcrypto } from "node:crypto";
import { test } from "node:test";

import "../testing/world.js";
import { CryptoKey } from "../src/crypto/key.js";
import { subtle as ours } from "../src/crypto/subtle.js";

const theirs = webcrypto.subtle;
const DIRECTIONS = [
  [ours, theirs],
  [theirs, ours],
];
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512"];
const CURVES = ["P-256", "P-384", "P-521"];
const DATA = randomBytes(1000);
const RSA = { modulusLength: 2048, publicExponent: Uint8Array.of(1, 0, 1) };
const FORMATS = { secret: ["raw", "jwk"], public: ["spki", "jwk"], private: ["pkcs8", "jwk"] };

/** Copies a key to the other implementation through each format, and checks that both describe and export it in the same way. */
async function transfer(key, from, to) {
  let copy;
  for (const format of FORMATS[key.type]) {
    const exported = await from.exportKey(format, key);
    copy = await to.importKey(format, exported, key.algorithm, true, key.usages);
    assert.deepEqual([copy.type, copy.algorithm, copy.usages], [key.type, key.algorithm, key.usages]);
    assert.deepEqual(await to.exportKey(format, copy), exported, `${key.algorithm.name} ${format}`);
  }
  return copy;
}

/** Returns a copy of the bytes with one bit changed. */
const corrupt = (buffer) => new Uint8Array(buffer).map((byte, index) => (index === 3 ? byte ^ 1 : byte));

test("digests match", async () => {
  for (const hash of HASHES) {
    for (const data of [new ArrayBuffer(0), DATA, new DataView(DATA.buffer, 3, 100)]) {
      assert.deepEqual(await ours.digest(hash.toLowerCase(), data), await theirs.digest(hash, data));
    }
  }
});

const SIGNATURES = [
  ...HASHES.map((hash) => ({ name: "HMAC", hash })),
  { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256", ...RSA },
  { name: "RSASSA-PKCS1-v1_5", hash: "SHA-1", modulusLength: 1032, publicExponent: Uint8Array.of(3) },
  { name: "RSA-PSS", hash: "SHA-384", saltLength: 48, ...RSA },
  { name: "RSA-PSS", hash: "SHA-512", saltLength: 0, ...RSA, modulusLength: 1024 },
  ...CURVES.flatMap((namedCurve) => HASHES.map((hash) => ({ name: "ECDSA", namedCurve, hash }))),
  { name: "Ed25519" },
];

for (const algorithm of SIGNATURES) {
  test(`signatures interoperate: ${[algorithm.name, algorithm.namedCurve, algorithm.hash].filter(Boolean).join(" ")}`, async () => {
    for (const [first, second] of DIRECTIONS) {
      const generated = await first.generateKey(algorithm, true, ["sign", "verify"]);
      const { privateKey = generated, publicKey = generated } = generated;
      const [privateCopy, publicCopy] = [await transfer(privateKey, first, second), await transfer(publicKey, first, second)];
      assert.equal(await first.verify(algorithm, publicKey, await second.sign(algorithm, privateCopy, DATA), DATA), true);
      const signature = await first.sign(algorithm, privateKey, DATA);
      assert.equal(await second.verify(algorithm, publicCopy, signature, DATA), true);
      assert.equal(await second.verify(algorithm, publicCopy, signature, corrupt(DATA)), false);
      for (const wrong of [corrupt(signature), signature.slice(1), new ArrayBuffer(0)]) {
        assert.equal(await second.verify(algorithm, publicCopy, wrong, DATA), false);
      }
    }
  });
}

test("AES ciphertexts match", async () => {
  const modes = [
    ...[12, 16, 61].map((length) => ({ name: "AES-GCM", iv: randomBytes(length) })),
    ...[32, 64, 96, 120].map((tagLength) => ({ name: "AES-GCM", iv: randomBytes(12), additionalData: randomBytes(21), tagLength })),
    { name: "AES-CBC", iv: randomBytes(16) },
    // The counters wrap around.
    ...[6, 64, 128].map((length) => ({ name: "AES-CTR", counter: Buffer.alloc(16, 0xff).fill(0xf0, 15), length })),
  ];
  for (const length of [128, 192, 256]) {
    for (const mode of modes) {
      const key = await ours.generateKey({ name: mode.name, length }, true, ["encrypt", "decrypt"]);
      const copy = await transfer(key, ours, theirs);
      for (const data of [DATA, DATA.subarray(0, 32), DATA.subarray(0, 1)]) {
        const ciphertext = await theirs.encrypt(mode, copy, data);
        assert.deepEqual(await ours.encrypt(mode, key, data), ciphertext);
        assert.deepEqual(Buffer.from(await ours.decrypt(mode, key, ciphertext)), data);
        if (mode.name === "AES-GCM") await assert.rejects(ours.decrypt(mode, key, corrupt(ciphertext)), { name: "OperationError" });
      }
    }
  }
});

test("RSA-OAEP interoperates", async () => {
  for (const [first, second] of DIRECTIONS) {
    const algorithm = { name: "RSA-OAEP", hash: "SHA-256", label: Uint8Array.of(0xff, 0), ...RSA };
    const { privateKey, publicKey } = await first.generateKey(algorithm, true, ["encrypt", "decrypt"]);
    const data = DATA.subarray(0, 190);
    const ciphertext = await second.encrypt(algorithm, await transfer(publicKey, first, second), data);
    assert.deepEqual(Buffer.from(await first.decrypt(algorithm, privateKey, ciphertext)), data);
    await assert.rejects(first.decrypt("RSA-OAEP", privateKey, ciphertext), { name: "OperationError" });
    await assert.rejects(first.encrypt(algorithm, publicKey, DATA.subarray(0, 191)), { name: "OperationError" });
  }
});

test("key agreement gives the same secret", async () => {
  for (const algorithm of [...CURVES.map((namedCurve) => ({ name: "ECDH", namedCurve })), { name: "X25519" }]) {
    const secrets = [];
    const pairs = await Promise.all([ours, theirs].map((side) => side.generateKey(algorithm, true, ["deriveBits"])));
    for (const [index, [side, other]] of DIRECTIONS.entries()) {
      await transfer(pairs[index].privateKey, side, other);
      const peer = await side.importKey("raw", await other.exportKey("raw", pairs[1 - index].publicKey), algorithm, true, []);
      secrets.push(await side.deriveBits({ ...algorithm, public: peer }, pairs[index].privateKey, null));
    }
    assert.deepEqual(secrets[0], secrets[1]);
  }
});

test("derived keys match", async () => {
  for (const name of ["HKDF", "PBKDF2"]) {
    for (const hash of HASHES) {
      const algorithm = { name, hash, salt: randomBytes(16), info: randomBytes(5), iterations: 5000 };
      const derive = async (side) => {
        const base = await side.importKey("raw", DATA, name, false, ["deriveKey", "deriveBits"]);
        const key = await side.deriveKey(algorithm, base, { name: "AES-GCM", length: 256 }, true, ["encrypt"]);
        return [await side.exportKey("jwk", key), await side.deriveBits(algorithm, base, 8 * 70)];
      };
      assert.deepEqual(await derive(ours), await derive(theirs));
    }
  }
});

test("wrapped keys interoperate", async () => {
  const hmac = { name: "HMAC", hash: "SHA-256" };
  for (const [first, second] of DIRECTIONS) {
    for (const algorithm of [{ name: "AES-KW" }, { name: "AES-GCM", iv: randomBytes(12) }]) {
      const wrapper = await first.generateKey({ ...algorithm, length: 256 }, true, ["wrapKey", "unwrapKey"]);
      const [unwrapper, key] = [await transfer(wrapper, first, second), await first.generateKey(hmac, true, ["sign"])];
      for (const format of FORMATS.secret) {
        const wrapped = await first.wrapKey(format, key, wrapper, algorithm);
        const unwrap = (bytes) => second.unwrapKey(format, bytes, unwrapper, algorithm, hmac, true, ["sign"]);
        assert.deepEqual(await second.exportKey("raw", await unwrap(wrapped)), await first.exportKey("raw", key));
        await assert.rejects(unwrap(corrupt(wrapped)), { name: "OperationError" });
      }
    }
  }
});

test("a key's permissions and material cannot be changed", async () => {
  const bytes = randomBytes(32);
  const key = await ours.importKey("raw", bytes, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  const signature = await ours.sign("HMAC", key, DATA);
  bytes.fill(0);
  key.usages.push("verify");
  key.algorithm.hash.name = "SHA-1";
  assert.deepEqual(await ours.sign("HMAC", key, DATA), signature);
  await assert.rejects(ours.verify("HMAC", key, signature, DATA), { name: "InvalidAccessError" });
  await assert.rejects(ours.sign("Ed25519", key, DATA), { name: "InvalidAccessError" });
  await assert.rejects(ours.exportKey("raw", key), { name: "InvalidAccessError" });
  assert.deepEqual([key instanceof CryptoKey, String(key), Reflect.ownKeys(key)], [true, "[object CryptoKey]", []]);
});

test("malformed keys are rejected", async () => {
  const ecdsa = { name: "ECDSA", namedCurve: "P-256" };
  for (const algorithm of [ecdsa, { name: "Ed25519" }, { name: "RSA-PSS", hash: "SHA-256", ...RSA, modulusLength: 1024 }]) {
    const { privateKey } = await theirs.generateKey(algorithm, true, ["sign"]);
    const der = Buffer.from(await theirs.exportKey("pkcs8", privateKey));
    for (const bytes of [...Array.from(der, (_, length) => der.subarray(0, length)), Buffer.concat([der, Buffer.of(0)])]) {
      await assert.rejects(ours.importKey("pkcs8", bytes, algorithm, true, ["sign"]), { name: "DataError" });
    }
  }
  const generateJwk = async () => theirs.exportKey("jwk", (await theirs.generateKey(ecdsa, true, ["sign"])).privateKey);
  const [jwk, { d }] = [await generateJwk(), await generateJwk()];
  const changes = [{ d }, { x: jwk.y }, { y: "*" }, { crv: "P-384" }, { kty: "RSA" }, { alg: "ES384" }, { use: "enc" }, { ext: false }, { key_ops: [] }];
  for (const change of changes) await assert.rejects(ours.importKey("jwk", { ...jwk, ...change }, ecdsa, true, ["sign"]), { name: "DataError" });
  await assert.rejects(ours.importKey("raw", Buffer.alloc(65, 4), ecdsa, true, []), { name: "DataError" });
});
