// Uses of Node.js's modules and globals whose results must be the same in a component as in Node.js itself.

import assert from "node:assert/strict";
import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { Buffer as Imported, isUtf8 } from "node:buffer";
import nodeCrypto, { createHash, createHmac, createSecretKey, randomBytes, randomInt, timingSafeEqual } from "node:crypto";
import { channel } from "node:diagnostics_channel";
import EventEmitter, { on, once } from "events";
import { STATUS_CODES } from "node:http";
import os from "node:os";
import path from "path";
import querystring from "node:querystring";
import { PassThrough, Readable, Transform, Writable } from "node:stream";
import { buffer, json, text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { ReadableStream as ImportedStream } from "node:stream/web";
import { StringDecoder } from "node:string_decoder";
import { setTimeout as sleep } from "node:timers/promises";
import url from "node:url";
import util from "node:util";
import zlib from "node:zlib";

import * as keys from "./keys.js";
import legacy from "./legacy.cjs";

const TEXT = "Grüße?> 👋 ~~";
const ENCODINGS = ["utf8", "hex", "base64", "base64url", "latin1", "utf16le"];

/** Returns the code or else the name of the error that an action throws. */
async function failure(action) {
  try {
    await action();
  } catch (error) {
    return error.code ?? error.name;
  }
  return "no error";
}

export const cases = {
  buffer() {
    const bytes = Buffer.from(TEXT);
    const numbers = Buffer.alloc(20);
    numbers.writeBigUInt64BE(2n ** 63n + 5n);
    numbers.writeDoubleLE(Math.PI, 8);
    return [
      ENCODINGS.map((encoding) => [bytes.toString(encoding), Buffer.from(bytes.toString(encoding), encoding).toString("hex")]),
      [numbers.write("-_-_", 16, "base64url"), numbers.toString("hex"), Buffer.byteLength("-_8", "base64url"), Buffer.isEncoding("base64url")],
      [Buffer.concat([bytes.subarray(0, 2), Uint8Array.of(33)]).toString(), bytes.indexOf("ß"), bytes.toString("utf8", 2, 6), bytes.toJSON()],
      [Buffer.from([0x61, 0xff]).toString(), Buffer.from("\ud800").toString("hex"), Buffer.from("\ufeffa").toString(), isUtf8(Uint8Array.of(0xff))],
      [Imported === Buffer, globalThis.Buffer === Buffer, global.Buffer === Buffer, Buffer.isBuffer(bytes.subarray(1)), bytes instanceof Uint8Array],
    ];
  },

  utf8() {
    // The encoder works in slices of 32,768 code units.
    const pads = [0, 30, 32_766, 32_767, 32_768, 100_000].map((length) => "a".repeat(length));
    const texts = pads.flatMap((pad) => ["", "👋%41+\0é€", "\ud800", "\ud800\ud800\udc00\udc00"].map((end) => pad + end));
    return [...texts, "é👋".repeat(30_000)].map((text) => {
      const bytes = Buffer.from(text);
      const isRestored = bytes.toString() === text.toWellFormed();
      return [Buffer.byteLength(text), bytes.subarray(-24).toString("hex"), isRestored, Buffer.from(new TextEncoder().encode(text)).toString("hex") === bytes.toString("hex")];
    });
  },

  async process() {
    const order = [];
    await new Promise((resolve) => {
      clearImmediate(setImmediate(() => order.push("cleared")));
      setImmediate((name) => resolve(order.push(name)), "immediate");
      process.nextTick((name) => order.push(name), "tick");
      order.push("now");
    });
    return [order, typeof process.hrtime.bigint(), process.hrtime(process.hrtime())[0] >= 0, global === globalThis, globalThis.process.env === process.env];
  },

  async events() {
    const emitter = new EventEmitter();
    const [first, all] = [once(emitter, "data"), on(emitter, "data")];
    emitter.emit("data", 1, 2);
    emitter.emit("data", 3);
    emitter.emit("error", new RangeError());
    const seen = [];
    const ended = await failure(async () => {
      for await (const args of all) seen.push(args);
    });
    const controller = new AbortController();
    const aborted = failure(() => once(emitter, "never", { signal: controller.signal }));
    controller.abort();
    return [await first, seen, ended, await aborted, emitter.eventNames(), await failure(() => emitter.emit("error", new TypeError()))];
  },

  async util() {
    const cycle = { map: new Map([[1, { set: new Set(["a"]) }]]), date: new Date(0), big: 1n, bytes: Uint8Array.of(1) };
    cycle.self = cycle;
    const { types } = util;
    return [
      util.inspect(cycle, { depth: 4 }),
      util.format("%s is %d %j %o%%", "x", "4", { a: 1 }, "y", [1]),
      await util.promisify((one, callback) => callback(null, one + 1))(1),
      await new Promise((resolve) => util.callbackify(async (one) => one + 2)(1, (...args) => resolve(args))),
      [util.isDeepStrictEqual(new Set([{ a: NaN }]), new Set([{ a: NaN }])), util.isDeepStrictEqual(new Map([[1, 2]]), new Map([[1, "2"]]))],
      [types.isUint8Array(Buffer.alloc(1)), types.isDate(new Date()), types.isPromise(Promise.resolve()), types.isMap({}), types.isRegExp(/a/)],
      new util.TextDecoder().decode(new util.TextEncoder().encode(TEXT)),
    ];
  },

  async stream() {
    const upper = () => new Transform({ transform: (chunk, _, callback) => callback(null, String(chunk).toUpperCase()) });
    const written = [];
    const sink = () => new Writable({ write: (chunk, _, callback) => callback(void written.push(String(chunk))) });
    await pipeline(Readable.from(["a", "b"]), upper(), sink());
    await new Response("c").body.pipeTo(Writable.toWeb(sink()));
    await pipeline(Readable.from(["d"]), Writable.fromWeb(new WritableStream({ write: (chunk) => void written.push(String(chunk)) })));
    const broken = new Transform({ transform: (_, __, callback) => callback(new RangeError()) });
    return [
      written,
      await failure(() => pipeline(Readable.from(["a"]), broken, new PassThrough())),
      await json(Readable.fromWeb(new Response("[1]").body)),
      await new Response(Readable.toWeb(Readable.from([Buffer.from(TEXT)]))).text(),
      await Readable.from([1, 2, 3]).map((one) => one * 2).toArray(),
      ImportedStream === ReadableStream,
    ];
  },

  path: () => [path.join("/a", "../b", "c\\d/"), path.relative("/a/b", "/a/c/d"), path.resolve("/a", "b"), path.posix.extname("a.tar.gz"), path.parse("/a/b.c").name],

  url: () => [
    { ...url.parse("https://u:p@example.com:8/a/b?x=1&x=2#h", true) },
    url.resolve("http://example.com/a/b", "../c"),
    url.format({ protocol: "https", host: "example.com", query: { a: "ü" } }),
    url.fileURLToPath("file:///a%20b"),
    url.URL === URL,
  ],

  querystring: () => [querystring.parse("a=1&a=2&b=%C3%BC+x&c=%zz"), querystring.stringify({ a: [1, 2], b: TEXT })],

  string_decoder() {
    const decoder = new StringDecoder("utf8");
    return [...[...Buffer.from("€👋")].map((byte) => decoder.write(Buffer.of(byte))), decoder.end(Buffer.of(0xe2))];
  },

  assert: () =>
    Promise.all([
      failure(() => assert.deepEqual({ a: new Set([1]) }, { a: new Set([1]) })),
      failure(() => assert.deepEqual({ a: new Set([1]) }, { a: new Set([2]) })),
      failure(() => assert.equal(1, "1")),
      failure(() => assert(false, "message")),
      failure(() => assert.throws(() => JSON.parse("{"), SyntaxError)),
      failure(() => assert.rejects(Promise.resolve())),
    ]),

  async crypto() {
    const hash = createHash("sha256").update("a");
    const algorithms = ["md5", "ripemd160", "sha1", "sha224", "SHA256", "sha384", "sha512", "sha512-256", "sha3-256", "sha3-384", "sha3-512"];
    return [
      algorithms.map((name) => [createHash(name).update(TEXT).update("ff", "hex").digest("hex"), createHmac(name, "key").update(TEXT).digest("base64url")]),
      [hash.copy().update("b").digest("hex"), hash.digest().toString("hex"), await failure(() => hash.digest())],
      createHmac("sha256", createSecretKey("key", "utf8")).update(new DataView(Uint8Array.of(1, 2, 3).buffer, 1)).digest("hex"),
      (await util.promisify(nodeCrypto.pbkdf2)("password", "salt", 10, 40, "sha512")).toString("hex"),
      Buffer.from(nodeCrypto.hkdfSync("sha256", "key", "salt", "info", 40)).toString("hex"),
      nodeCrypto.scryptSync("password", "salt", 16, { N: 16 }).toString("hex"),
      [1, 3, 8].flatMap((r) => [1, 2].map((p) => nodeCrypto.scryptSync(TEXT, Buffer.of(r), 70, { N: 64, r, p }).toString("hex"))),
      [await failure(() => nodeCrypto.scryptSync("a", "b", 16, { N: 24 })), await failure(() => nodeCrypto.scryptSync("a", "b", 16, { N: 2 ** 30 }))],
      [timingSafeEqual(Buffer.of(1), Buffer.of(1)), timingSafeEqual(Buffer.of(1), Buffer.of(2)), await failure(() => timingSafeEqual(Buffer.of(1), Buffer.of()))],
      [randomBytes(70_000).subarray(-32).some(Boolean), randomBytes(16).equals(randomBytes(16)), randomInt(5, 6), await failure(() => randomInt(0))],
      Buffer.from(await nodeCrypto.webcrypto.subtle.digest("SHA-1", Buffer.from(TEXT))).toString("hex"),
    ];
  },

  async signatures() {
    const { constants, createPrivateKey, createPublicKey, createSign, createVerify, sign, verify } = nodeCrypto;
    const message = Buffer.from("message");
    const pss = { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_DIGEST };
    const schemes = [["sha256", { key: keys.rsa, ...pss }], ["sha384", { key: keys.ec }], ["sha256", { key: keys.ec, dsaEncoding: "ieee-p1363" }], [null, { key: keys.ed25519 }]];
    return [
      [keys.rsa, keys.ec, keys.ed25519].map((pem) => {
        const key = createPrivateKey(pem);
        const jwk = createPublicKey(key).export({ format: "jwk" });
        return [key.asymmetricKeyType, util.inspect(key.asymmetricKeyDetails), jwk, createPublicKey({ key: jwk, format: "jwk" }).export({ type: "spki", format: "pem" })];
      }),
      [createSign("RSA-SHA512").update("mes").update("sage").sign(keys.rsa, "base64"), sign(null, message, keys.ed25519).toString("hex")],
      schemes.map(([hash, key]) => [message, Buffer.from("other")].map((data) => verify(hash, data, key, sign(hash, message, key)))),
      [keys.ecSignature, "AAAA"].map((signature) => createVerify("sha384").update(message).verify(keys.certificate, signature, "base64")),
      [await failure(() => createPublicKey("secret")), await failure(() => createPrivateKey(keys.certificate))],
    ];
  },

  async zlib() {
    const input = TEXT.repeat(20);
    // The text "hello".
    const gzipped = Buffer.from("H4sIAAAAAAAAA8tIzcnJBwCGphA2BQAAAA==", "base64");
    const corrupt = Buffer.from(gzipped).fill(0, 18, 19);
    return [
      [zlib.gunzipSync(gzipped), zlib.inflateSync(zlib.deflateSync(input)), zlib.inflateRawSync(zlib.deflateRawSync(input, { level: 1 }))].map(String),
      String(await util.promisify(zlib.unzip)(await buffer(Readable.from([input, "!"]).pipe(zlib.createGzip())))),
      await text(Readable.from([gzipped.subarray(0, 12), gzipped.subarray(12)]).pipe(zlib.createGunzip())),
      await failure(() => zlib.gunzipSync(corrupt)),
      await failure(() => text(Readable.from([gzipped.subarray(0, 12)]).pipe(zlib.createGunzip()))),
      await failure(() => zlib.gunzipSync(gzipped, { maxOutputLength: 4 })),
      zlib.constants.Z_BEST_SPEED,
    ];
  },

  async async_hooks() {
    const storage = new AsyncLocalStorage();
    async function* stores() {
      yield await Promise.resolve().then(() => storage.getStore());
      await sleep(1);
      yield storage.getStore();
    }
    async function observe(delay) {
      const seen = [];
      await sleep(delay);
      for await (const store of stores()) seen.push(store);
      for (const schedule of [setTimeout, setImmediate, queueMicrotask, process.nextTick]) {
        seen.push(await new Promise((resolve) => schedule(() => resolve(storage.getStore()))));
      }
      return seen;
    }
    const bound = storage.run("bound", () => AsyncResource.bind(() => storage.getStore()));
    return [await Promise.all([storage.run("a", observe, 3), storage.run("b", observe, 1), observe(2)]), bound(), storage.getStore()];
  },

  async timers() {
    return [await sleep(1, "value"), await failure(() => sleep(60_000, undefined, { signal: AbortSignal.timeout(1) }))];
  },

  async "timeout objects"() {
    const fired = [];
    const timeout = setTimeout(() => fired.push("refreshed"), 1);
    clearTimeout(Number(setTimeout(() => fired.push("cleared"), 1)));
    setTimeout(() => fired.push("closed"), 1).close().refresh();
    const references = [timeout.hasRef(), timeout.unref().hasRef(), timeout.ref().hasRef()];
    await sleep(5);
    timeout.refresh();
    await sleep(5);
    return [references, fired];
  },

  "the types of system information"() {
    const shape = (value) => (Array.isArray(value) ? "array" : typeof value === "object" ? Object.keys(value).sort() : typeof value);
    const ofOs = "arch availableParallelism cpus endianness freemem getPriority homedir hostname loadavg machine platform release tmpdir totalmem type uptime version";
    const ofProcess = "cpuUsage cwd getActiveResourcesInfo getegid geteuid getgid getgroups getuid memoryUsage resourceUsage umask uptime";
    return [
      ofOs.split(" ").map((name) => shape(os[name]())),
      ofProcess.split(" ").map((name) => shape(process[name]())),
      [typeof os.networkInterfaces(), typeof process.release.name, typeof process.execPath, typeof process.memoryUsage.rss()],
    ];
  },

  diagnostics_channel() {
    const messages = [];
    channel("cases").subscribe((message) => messages.push(message));
    channel("cases").publish(1);
    return messages;
  },

  constants: () => STATUS_CODES[404],

  require: legacy,

  async "import()"() {
    const load = (name) => import(name).catch(() => "absent");
    const literal = await import("an-optional-package-that-is-not-installed").catch(() => "absent");
    return [literal, await load("another-missing-package"), (await import("node:path")).join("a", "b")];
  },
};
