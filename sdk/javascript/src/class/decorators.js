// `@call`, `@query` and `@internal`, which record a method's declaration in the metadata of its class.

/** @typedef {import("./types.js").StandardSchema} Schema */
/** @typedef {"call" | "query" | "internal"} Kind */
/** @typedef {{ kind: Kind, schemas?: Schema[], events?: readonly string[] | "*", interrupts?: boolean, authorizedAs?: string[], isOfSdk?: boolean }} Declaration */

// esbuild falls back to the same symbol. A library that was compiled with tsc needs the property.
/** @type {symbol} */
const METADATA = (Object(Symbol).metadata ??= Symbol.for("Symbol.metadata"));
const DECLARATIONS = Symbol("declarations");
const OPTIONS = { call: ["interrupts"], query: ["events"], internal: [] };

/**
 * Returns the declarations of a metadata object, which start as a copy of the inherited ones.
 *
 * @param {Record<symbol, Map<string, Declaration>>} metadata
 */
function ownDeclarations(metadata) {
  if (!Object.hasOwn(metadata, DECLARATIONS)) metadata[DECLARATIONS] = new Map(metadata[DECLARATIONS]);
  return /** @type {Map<string, Declaration>} */ (metadata[DECLARATIONS]);
}

/**
 * Returns the declared methods of a class, including inherited ones.
 *
 * @param {Function} Class
 * @returns {Map<string, Declaration>}
 */
export function declarationsOf(Class) {
  return Object(Class)[METADATA]?.[DECLARATIONS] ?? new Map();
}

/**
 * Declares the methods of one of the SDK's own classes, whose files are not compiled and so cannot have decorators. The
 * names may start with `$`, and subclasses cannot override the methods.
 *
 * @param {Function} Class
 * @param {Record<string, Declaration>} methods
 */
export function declareMethods(Class, methods) {
  const metadata = Object.create(Object(Class)[METADATA] ?? null);
  Object.defineProperty(Class, METADATA, { value: metadata, configurable: true, writable: true });
  for (const [name, declaration] of Object.entries(methods)) ownDeclarations(metadata).set(name, { ...declaration, isOfSdk: true });
}

/**
 * @param {Kind} kind
 * @param {unknown[]} given The decorator's arguments: schemas, and at most one object with options.
 * @param {string} label
 * @returns {Declaration}
 */
function declarationOf(kind, given, label) {
  const schemas = given.filter((one) => typeof Object(one)["~standard"]?.validate === "function");
  const [options = {}, ...others] = given.filter((one) => !schemas.includes(one)).map((one) => one ?? false);
  if (others.length > 0 || Object.getPrototypeOf(options) !== Object.prototype) {
    throw new TypeError(`${label}: pass one Standard Schema for each parameter, such as z.string() of Zod, and at most one object with options`);
  }
  /** @type {string[]} */
  const known = OPTIONS[kind];
  for (const name of Object.keys(options)) {
    if (known.includes(name)) continue;
    const valid = known.length > 0 ? `the only option is "${known}"` : "there are no options";
    throw new TypeError(`${label}: unknown option "${name}" (${valid}). For an object parameter, pass a schema such as z.object({ ... })`);
  }
  const { events } = Object(options);
  if (events !== undefined && events !== "*" && !(Array.isArray(events) && events.every((name) => typeof name === "string" && /^[^\s,]+$/.test(name)))) {
    throw new TypeError(`${label}: events must be "*" or an array of event names without spaces or commas`);
  }
  return { ...options, kind, ...(schemas.length > 0 && { schemas: /** @type {Schema[]} */ (schemas) }) };
}

/**
 * @param {Kind} kind
 * @param {unknown[]} given
 * @param {DecoratorContext | string} context
 */
function record(kind, given, context) {
  if (typeof context !== "object") throw new TypeError(`@${kind} is a standard decorator: remove "experimentalDecorators" from tsconfig.json`);
  const label = `@${kind} ${String(context.name)}`;
  if (context.kind !== "method") throw new TypeError(`${label}: only a method can be decorated, not a ${context.kind}. Write ${String(context.name)}() { ... }`);
  if (context.static || context.private || typeof context.name !== "string") throw new TypeError(`${label}: the method cannot be static, or have a #private or symbol name`);
  if (context.name.startsWith("$")) throw new TypeError(`${label}: names that start with $ are reserved for the SDK. Rename the method`);
  const declarations = ownDeclarations(Object(context.metadata));
  const earlier = declarations.get(context.name);
  if (earlier?.isOfSdk) throw new TypeError(`${label}: the base class defines this method. Rename it`);
  const inherited = Object.getPrototypeOf(context.metadata)?.[DECLARATIONS]?.get(context.name);
  if (earlier !== inherited) throw new TypeError(`${label}: a method can have only one of @call, @query and @internal`);
  declarations.set(context.name, declarationOf(kind, given, label));
}

/**
 * Returns a decorator that works with and without arguments.
 *
 * @param {Kind} kind
 */
function decorator(kind) {
  return (/** @type {unknown[]} */ ...given) => {
    // A legacy decorator receives the method's name in place of the context.
    const isApplied = typeof Object(given[1]).addInitializer === "function" || (given.length === 3 && typeof given[1] === "string");
    if (isApplied) return record(kind, [], /** @type {DecoratorContext | string} */ (given[1]));
    return (/** @type {unknown} */ _, /** @type {DecoratorContext} */ context) => record(kind, given, context);
  };
}

export const call = decorator("call");
export const query = decorator("query");
export const internal = decorator("internal");
