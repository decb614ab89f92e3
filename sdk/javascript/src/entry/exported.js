// Which of a module's exports is its handler.

const HOW = "write `export default class Name extends Durable`, `export default { fetch }`, or `export const handler = serve(...)`";

/** The key of the static method of `Durable` that returns a class's handler. */
export const HANDLER = /* @__PURE__ */ Symbol("handler");

/** The build catches this error, and starts again with the other one of this module and `fetch-exported.js`. */
export const WRONG_ENTRY = "the build mistook the kind of this handler: export `serveFetch(app.fetch)` or `serve(...)` as `handler`";

/**
 * @param {any} found
 * @returns {found is { fetch(request: unknown, env: unknown, context: unknown): unknown }}
 */
export function isFetchExport(found) {
  return typeof found?.fetch === "function" && typeof found.handle !== "function" && !found[HANDLER];
}

/** The handler of a module; refuses one that would answer nothing. */
export function handlerOf(exports) {
  const found = exports.handler ?? exports.default;
  if (typeof found?.handle === "function") return found;
  if (found?.[HANDLER]) return found[HANDLER]();
  if (isFetchExport(found)) throw new TypeError(WRONG_ENTRY);
  const named = Object.keys(exports).find((name) => exports[name]?.[HANDLER]);
  if (named) throw new TypeError(`the class ${named} must be the default export: write \`export default class ${named}\``);
  if (found === undefined) throw new TypeError(`the module exports no handler: ${HOW}`);
  const name = exports.handler === undefined ? "the default export" : "the export `handler`";
  throw new TypeError(`${name} is not a handler created by \`serve\`, \`methods\` or \`serveFetch\`, nor a subclass of \`Durable\`: ${HOW}`);
}
