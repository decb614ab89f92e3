// The globals that the SDK adds to QuickJS, and which of them a bundle uses. The build and the test kit share them.

/**
 * @typedef {object} GlobalModule
 * @property {string} path Relative to `src`. The module exports each global under its name.
 * @property {string[]} names
 * @property {string[]} [needs] Globals that the module's polyfill looks up.
 * @property {boolean} [ofNode] The test kit leaves Node.js's own on the global object, because it needs them itself.
 */

/**
 * In the order of evaluation.
 *
 * @type {GlobalModule[]}
 */
export const GLOBALS = [
  { path: "web/self.js", names: ["self"] },
  { path: "web/console.js", names: ["console"] },
  { path: "web/navigator.js", names: ["navigator"] },
  { path: "web/report-error.js", names: ["reportError"] },
  { path: "web/events.js", names: ["Event", "EventTarget"] },
  { path: "web/event-types.js", names: ["CustomEvent", "ErrorEvent", "MessageEvent", "PromiseRejectionEvent"] },
  { path: "web/performance.js", names: ["Performance", "performance"] },
  { path: "web/timeouts.js", names: ["clearInterval", "clearTimeout", "setInterval", "setTimeout"] },
  { path: "web/abort.js", names: ["AbortController", "AbortSignal"] },
  { path: "web/clone.js", names: ["structuredClone"] },
  { path: "web/message-channel.js", names: ["MessageChannel", "MessagePort"] },
  { path: "web/url.js", names: ["URL", "URLSearchParams"] },
  { path: "web/url-pattern.js", names: ["URLPattern"], needs: ["URL"] },
  { path: "web/text.js", names: ["TextDecoder", "TextEncoder"] },
  {
    path: "web/streams.js",
    names: [
      "ByteLengthQueuingStrategy",
      "CountQueuingStrategy",
      "ReadableByteStreamController",
      "ReadableStream",
      "ReadableStreamBYOBReader",
      "ReadableStreamBYOBRequest",
      "ReadableStreamDefaultController",
      "ReadableStreamDefaultReader",
      "TransformStream",
      "TransformStreamDefaultController",
      "WritableStream",
      "WritableStreamDefaultController",
      "WritableStreamDefaultWriter",
    ],
    needs: ["AbortController"],
  },
  { path: "web/text.js", names: ["TextDecoderStream", "TextEncoderStream"], needs: ["TransformStream"] },
  { path: "web/compression.js", names: ["CompressionStream", "DecompressionStream"] },
  { path: "web/blob.js", names: ["Blob", "File"] },
  { path: "web/form.js", names: ["FormData"] },
  { path: "web/headers.js", names: ["Headers"] },
  { path: "web/request.js", names: ["Request"] },
  { path: "web/response.js", names: ["Response"] },
  { path: "fetching.js", names: ["fetch"] },
  { path: "web/crypto.js", names: ["Crypto", "crypto"] },
  { path: "web/subtle-crypto.js", names: ["CryptoKey", "SubtleCrypto"], needs: ["crypto"] },
  { path: "node/global.js", names: ["global"], ofNode: true },
  { path: "node/buffer.js", names: ["Buffer"], ofNode: true },
  { path: "node/process.js", names: ["process"], ofNode: true },
  { path: "node/timers.js", names: ["clearImmediate", "setImmediate"], ofNode: true },
];

const NAMES = GLOBALS.flatMap(({ names }) => names);
const MARK = "__shardloomGlobal_";

/** The `define` option of esbuild that marks free variables, so that `globalsUsedBy` can tell them from local ones. */
export const MARKS = Object.fromEntries(NAMES.map((name) => [name, MARK + name]));

const GLOBAL_OBJECT = `(?:globalThis|global|window|${MARK}(?:self|global))`;
/** An assignment of the global object itself, as in `var root = freeGlobal || self`. */
const ALIAS = new RegExp(`([\\w$]+) = [^;\\n]*?(?<![\\w$.]|typeof )${GLOBAL_OBJECT}(?![\\w$.[]|\\?\\.)`, "g");
/** Names that packages give to the global object when they compute it in other ways. */
const LIKELY_ALIAS = new RegExp(`^(?:${MARK}self|[_$]*(?:root|self|window|scope)[\\d$]*|.*global.*)$`, "i");
/** Names of several words, such as `TextEncoder`. They count as a property of any object. */
const DISTINCTIVE = /[a-z][A-Z]|^URL./;
/** The ways to read a property. Each match has an `object`, and `names` that are separated by other characters. */
const ACCESSES = [
  /(?<![\w$])(?<object>[\w$]+|\))(?=(?:\??\.|(?:\?\.)?\[["'`])(?<names>\w+))/g,
  /["'`](?<names>\w+)["'`] in (?<object>[\w$]+)/g,
  /\{(?<names>[^{};]*)\} = (?<object>[\w$]+)(?![\w$.(])/g,
];

/**
 * Returns the names of the globals that code uses, as free variables or as properties of the global object.
 *
 * @param {string} code Unminified output of esbuild, built with `MARKS`.
 */
export function globalsUsedBy(code) {
  const used = new Set(Array.from(code.matchAll(new RegExp(`${MARK}(\\w+)`, "g")), ([, name = ""]) => name));
  const aliases = new Set(Array.from(code.matchAll(ALIAS), ([, name]) => name));
  for (const pattern of ACCESSES) {
    for (const { groups: { object = "", names = "" } = {} } of code.matchAll(pattern)) {
      for (const name of names.split(/\W+/).filter((word) => Object.hasOwn(MARKS, word))) {
        if (aliases.has(object) || LIKELY_ALIAS.test(object) || DISTINCTIVE.test(name)) used.add(name);
      }
    }
  }
  if (used.has("crypto") && /\bsubtle\b/.test(code)) used.add("SubtleCrypto");
  return used;
}

/**
 * Returns the modules that provide the globals, with the modules that those need.
 *
 * @param {Iterable<string>} used
 */
export function modulesFor(used) {
  const wanted = new Set(used);
  // A module needs only earlier ones.
  const modules = [...GLOBALS].reverse().filter(({ names, needs = [] }) => {
    if (!names.some((name) => wanted.has(name))) return false;
    for (const name of needs) wanted.add(name);
    return true;
  });
  return modules.reverse();
}
