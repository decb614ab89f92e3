// Selects the parts of `Durable` that a class uses. A bundler cannot drop unused methods, so the build looks for their names.

/** Matches the setting that makes every call of a class asynchronous. */
export const BACKGROUND = /\bbackground["']?\s*:\s*true\b/;

/** The exports of `src/class/features.js`, each with the module that defines it and a pattern for code that needs it. */
const FEATURES = [
  { path: "../erasure.js", names: ["erase"], pattern: /[."'`]erase\b/ },
  { path: "./background.js", names: ["Background"], pattern: BACKGROUND },
  { path: "./ephemeral-frames.js", names: ["sendEphemeralFrame"], pattern: /(?<!\bthis|\bhost\d*)\.hint\b/ },
  { path: "./events.js", names: ["hint", "publish", "recheck"], pattern: /[."'`](hint|publish|recheck)\b/ },
  { path: "./message-stub.js", names: ["messageStub"], pattern: /[."'`]send\b/ },
  { path: "./query-stub.js", names: ["queryStub"], pattern: /[."'`]query\b/ },
  { path: "./sockets.js", names: ["socketsOf"], pattern: /\b(sockets|onConnect|onMessage|onClose)\b/ },
  { path: "./timers.js", names: ["timersOf", "timerStub"], pattern: /[."'`]timers?\b|[{,]\s*timers\s*[,}:]/ },
];

const OMITTED = "the build omitted this member of Durable because the code never names it: write it out, as in this.publish(...) or background: true, instead of computing it";

/**
 * Returns the source that replaces `src/class/features.js`.
 *
 * @param {string} code The bundle without the SDK's class runtime.
 */
export function featuresFor(code) {
  const lines = FEATURES.map(({ path, names, pattern }) => {
    return pattern.test(code) ? `export { ${names} } from "${path}";` : `export { ${names.map((name) => `omitted as ${name}`)} };`;
  });
  return [`function omitted() { throw new Error(${JSON.stringify(OMITTED)}); }`, ...lines].join("\n");
}
