// An async shard handler. Each method reports what it has observed. The body of a call is the other host's origin.

import { Conflict, json, methods, state } from "@shardloom/guest";
import * as feed from "@shardloom/guest/feed";

import { surrogates } from "./surrogates.ts";

const sleep = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));
const failureOf = (work: Promise<unknown>) => work.then(() => "no failure", (error) => error.name);

let calls = 0;
let resumeLeftover: (value?: unknown) => void;
let leftover: Promise<string[]>;

async function writeAfter(gate: Promise<unknown>) {
  await gate;
  state.set("stolen", "yes");
}

export const handler = methods({
  count: () => json(++calls),
  stored: () => json([...state.scan()].map((row) => row.keyText())),
  order: async () => {
    const seen: unknown[] = [];
    setTimeout(() => seen.push("late"), 200);
    for (const name of ["a", "b", "c"]) {
      setTimeout(() => {
        seen.push(name);
        queueMicrotask(() => seen.push(`after ${name}`));
      }, 0);
    }
    clearTimeout(setTimeout(() => seen.push("cleared"), 1));
    queueMicrotask(() => seen.push("microtask"));
    let ticks = 0;
    await new Promise((resolve) => {
      const interval = setInterval(() => ++ticks === 3 && resolve(clearInterval(interval)), 2);
    });
    const start = Date.now();
    await sleep(250);
    return json([seen, ticks, Date.now() - start >= 249]);
  },
  rollBack: async () => {
    state.set("before", "");
    await sleep(1);
    state.set("after", "");
    throw new Conflict("too late");
  },
  abandon: async (request) => {
    setTimeout(() => state.set("timeout", ""), 600_000);
    setInterval(() => {}, 1);
    await fetch(`${request.text()}/endless`);
    const reader = (await fetch(`${request.text()}/endless`)).body!.getReader();
    await reader.read();
    void reader.read();
    return json(++calls);
  },
  unawaitedRequest: (request) => {
    void fetch(`${request.text()}/echo`, { method: "POST", body: "ab" }).then((response) => response.json()).then(({ body }) => state.set(`sent ${body}`, ""));
  },
  unawaitedTimeout: () => {
    state.set("debit", "");
    void sleep(1).then(() => state.set("credit", ""));
  },
  unawaitedRejection: () => {
    state.set("debit", "");
    void (async () => {
      throw new Conflict("no such account");
    })();
  },
  lateHandler: async () => {
    const failing = Promise.reject(new RangeError());
    await sleep(5);
    return json(await failureOf(failing));
  },
  deadline: async () => json(await Promise.race([Promise.resolve("cached"), sleep(5000)])),
  notify: async (request) => {
    let accepted = 0;
    for (let sent = 0; sent < 40; sent++) accepted += Number((await fetch(`${request.text()}/echo`)).ok);
    return json(accepted);
  },
  leave: () => {
    const gate = new Promise((resolve) => (resumeLeftover = resolve));
    const writes = [writeAfter(gate), gate.then(() => state.set("stolen", "yes"))];
    leftover = Promise.all(writes.map((write) => write.then(() => "written", (error) => error.message)));
  },
  resume: async () => {
    resumeLeftover();
    const outcomes = await leftover;
    state.set("own", "");
    return json(outcomes);
  },
  lose: async () => {
    const fail = async (message: string) => {
      throw new Error(message);
    };
    state.set("lost", "");
    void fail("lost directly");
    void (async () => fail("lost after a return"))();
    void fail("lost after then").then(() => {});
    void new Promise((_, reject) => reject(new Error("lost in an executor")));
    void Promise.all([fail("lost in all"), fail("handled by all")]);
    await Promise.allSettled([fail("handled by allSettled"), Promise.reject(new Error("handled rejection"))]);
    await fail("handled by catch").catch(() => {});
    try {
      for await (const value of (async function* () { yield await fail("handled by try"); })()) return value;
    } catch {
      await sleep(1);
    }
  },
  large: async (request) => json((await (await fetch(`${request.text()}/huge`)).arrayBuffer()).byteLength),
  exhaust: () => new Uint8Array(2 ** 30),
  codecs: () => {
    const bytes = Buffer.alloc(4_000_000);
    bytes.set([251, 255], 3);
    const encodings = ["base64", "base64url", "hex"] as const;
    const lenient = ["+/8", "-_8=", "+_8", " +/\n8 ", "+/8=AA", "+/!8", "A", ""].map((text) => Buffer.from(text, "base64").toString("hex"));
    return json([
      encodings.map((encoding) => Buffer.from(bytes.toString(encoding), encoding).length),
      encodings.map((encoding) => bytes.subarray(3).toString(encoding, -1, 2)),
      [...lenient, Buffer.from("fBf", "hex").toString("hex"), Buffer.byteLength("-_8", "base64url")],
    ]);
  },
  ...surrogates,
  stall: () => new Promise(() => {}),
  tokens: async (request) => {
    const response = await fetch(`${request.text()}/endless`);
    for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
      feed.hint("token", text);
      return json(text);
    }
  },
  upload: async (request) => {
    async function* parts() {
      for (const part of ["a", "b"]) yield sleep(1).then(() => new TextEncoder().encode(part));
    }
    const { body, length } = await (await fetch(`${request.text()}/echo`, { method: "POST", body: ReadableStream.from(parts()) })).json();
    return json([body, length ?? null]);
  },
  abort: async (request) => {
    const controller = new AbortController();
    const response = await fetch(`${request.text()}/endless`, { signal: controller.signal });
    setTimeout(() => controller.abort(), 20);
    const broken = new ReadableStream({ pull: (output) => output.error(new RangeError("broken")) });
    return json([
      await failureOf(response.text()),
      await failureOf(fetch(`${request.text()}/silent`, { signal: AbortSignal.timeout(20) })),
      await failureOf(fetch(`${request.text()}/silent`, { method: "POST", body: broken })),
    ]);
  },
  web: async () => {
    const form = new FormData();
    form.append("file", new Blob([Uint8Array.of(13, 10, 255)], { type: "a/b" }), 'é".bin');
    const file = (await new Response(form).formData()).get("file") as File;
    const packed = new Blob(["é".repeat(3)]).stream().pipeThrough(new CompressionStream("gzip"));
    const { port1, port2 } = new MessageChannel();
    port1.postMessage(new Map([[1, 2]]));
    const root = globalThis;
    return json([
      [file.name, file.type, [...new Uint8Array(await file.arrayBuffer())]],
      await new Response(packed.pipeThrough(new DecompressionStream("gzip"))).text(),
      await new Promise((resolve) => (port2.onmessage = (event) => resolve([...event.data]))),
      new self.URLPattern({ pathname: "/:id" }).exec("https://a.example/7").pathname.groups.id,
      [root.navigator.userAgent, typeof CustomEvent, "reportError" in globalThis, typeof WebAssembly],
      new TextDecoder("utf-16le").decode(Uint8Array.of(0xe9, 0)),
      new Date(0).toLocaleString("default", { month: "long" }),
    ]);
  },
});
