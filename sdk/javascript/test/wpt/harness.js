// A shard handler that runs one file of the web-platform-tests per call. `run.js` deploys it.

import { waitFor } from "wasi:clocks/monotonic-clock@0.3.0";

import { json, serve } from "@shardloom/guest";
// Adds the legacy multi-byte encodings to `TextDecoder`.
import "@exodus/bytes/encoding.js";

import { currentCall } from "../../src/call.js";

/** The tests arrive at run time, so the build cannot see which globals they use. */
export const GLOBALS = [
  [self, console, navigator, reportError, Event, CustomEvent, performance, setTimeout, AbortController, structuredClone, MessageChannel],
  [URL, URLPattern, TextDecoder, ReadableStream, TextDecoderStream, CompressionStream, Blob, FormData, Headers, Request, Response, fetch],
  () => [crypto.subtle],
];

const BASE = "http://web-platform.test/";

/** As much as the tests of `Blob` need to read one. */
class FileReader extends EventTarget {
  async #finish(reading) {
    this.result = await reading;
    for (const type of ["load", "loadend"]) {
      this[`on${type}`]?.({ target: this });
      this.dispatchEvent(new Event(type));
    }
  }

  readAsText = (blob) => void this.#finish(blob.text());
  readAsArrayBuffer = (blob) => void this.#finish(blob.arrayBuffer());
}

/** Each call gets `{ harness, scripts, resources, title, timeout }`, and returns one result for each subtest. */
export const handler = serve(async (request) => {
  const { harness, scripts, resources, title, timeout } = request.json();
  // The tests leave timeouts and unhandled rejections behind, which would fail the call.
  currentCall().isStrict = false;
  const send = fetch;
  Object.assign(globalThis, {
    GLOBAL: { isWindow: () => false, isWorker: () => false, isShadowRealm: () => false },
    META_TITLE: title,
    location: new URL(BASE),
    // The tests assume a base URL, and a server has none.
    Request: new Proxy(Request, { construct: (Class, [input, ...rest]) => new Class(typeof input === "string" ? new URL(input, BASE) : input, ...rest) }),
    FileReader,
    // Test data is fetched by a relative URL.
    fetch: async (input, init) => (Object.hasOwn(resources, input) ? new Response(resources[input]) : send(input, init)),
  });
  const evaluate = globalThis.eval;
  evaluate(harness);
  const tests = new Set();
  let error;
  await new Promise((resolve) => {
    globalThis.add_test_state_callback((test) => tests.add(test));
    globalThis.add_completion_callback((_, status) => resolve((error ??= status.status === 0 ? undefined : status.message)));
    setTimeout(() => resolve((error ??= "timed out")), timeout);
    try {
      evaluate(scripts.join("\n;\n"));
    } catch (thrown) {
      resolve((error = String(thrown)));
    }
  });
  // An operation in flight makes the node drop the instance, so the next file starts with fresh globals.
  void waitFor(60_000_000_000n);
  const results = [...tests].map(({ name, status, message }) => ({ name: name.toWellFormed(), passed: status === 0, message: String(message).toWellFormed() }));
  return json({ results, error });
});
