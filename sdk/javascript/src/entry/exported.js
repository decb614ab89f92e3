// Which of a module's exports is its handler.

const HOW = "write `export default class Name extends Durable`, or `export const handler = serve(...)`";

/** The key of the static method of `Durable` that returns a class's handler. */
export const HANDLER = /* @__PURE__ */ Symbol("handler");

/** The handler of a module; refuses one that would answer nothing. */
export function handlerOf(exports) {
  const found = exports.handler ?? exports.default;
  if (typeof found?.handle === "function") return found;
  if (found?.[HANDLER]) return found[HANDLER]();
  const named = Object.keys(exports).find((name) => exports[name]?.[HANDLER]);
  if (named) throw new TypeError(`the class ${named} must be the default export: write \`export default class ${named}\``);
  if (found === undefined) throw new TypeError(`the module exports no handler: ${HOW}`);
  const name = exports.handler === undefined ? "the default export" : "the export `handler`";
  if (typeof found?.fetch === "function") {
    throw new TypeError(`${name} has a \`fetch\` method but is not a handler: export \`serveFetch(app.fetch)\`, using @shardloom/guest/fetch`);
  }
  throw new TypeError(`${name} is not a handler created by \`serve\`, \`methods\` or \`serveFetch\`, nor a subclass of \`Durable\`: ${HOW}`);
}
