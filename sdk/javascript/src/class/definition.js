// Checks a class, and derives its method table and declared settings. This runs once, when the component is built.

import { declarationsOf } from "./decorators.js";
import { millisecondsOf } from "./duration.js";

/** The key of an optional static method, with which a base class checks the final class. It throws to fail the build. */
export const CHECK = Symbol("check");
/** The key of an optional static string. The object's code cannot see or change rows and timers with that prefix. */
export const RESERVED_PREFIX = Symbol("reserved prefix");

/** The timer and the method that run background timeouts. */
export const WAKE = "$wake";
/** The reply header that tells the node to flush the instance before it drops it. */
export const TIMEOUTS_HEADER = "shardloom-timeouts";

/** The members of `Durable`. */
export const MEMBERS = ["key", "caller", "sender", "state", "timer", "timers", "send", "query", "publish", "hint", "recheck", "erase", "sockets"];
const SOCKET_HOOKS = ["onConnect", "onMessage", "onClose"];
const HOOKS = ["authorize", ...SOCKET_HOOKS];
/** These are hooks only if they have no decorator, because earlier classes may have such methods. */
const OPTIONAL_HOOKS = ["isInterrupt", "onReset"];
/** JavaScript calls these on any object, and so would call them on a client's stub. */
const IMPLICIT = ["then", "toJSON", "toString", "valueOf"];
const SETTINGS = ["resident", "background", "timeout", "limits"];

/**
 * @typedef {object} Method
 * @property {string} name
 * @property {import("./decorators.js").Kind} kind
 * @property {Function} body
 * @property {import("./decorators.js").Schema[] | undefined} schemas
 * @property {boolean} interrupts
 * @property {string[]} authorizedAs The methods that `authorize` must allow.
 * @property {string} resultName Names the result in an error.
 * @property {[string, string][]} headers Those of a reply with a result.
 * @property {[string, string][]} emptyHeaders Those of a reply without one.
 */

/** @typedef {ReturnType<typeof define>} Definition */

/** @param {Function | undefined} method */
const typeOf = (method) => Object(method)[Symbol.toStringTag] ?? "";

/**
 * Returns a class and its base classes below `Durable`, starting with the most basic one.
 *
 * @param {Function} Class
 * @returns {Function[]}
 */
function lineage(Class) {
  const Base = Object.getPrototypeOf(Class);
  return Base === Function.prototype ? [] : [...lineage(Base), Class];
}

/**
 * @param {Function} Class
 * @param {string} label
 */
function settingsOf(Class, label) {
  /** @type {import("./types.js").Settings} */
  let merged = {};
  for (const { settings = {} } of lineage(Class).map(Object)) {
    if (typeof settings !== "object" || settings === null) throw new TypeError(`${label}.settings must be an object, such as { resident: true }`);
    const unknown = Object.keys(settings).find((name) => !SETTINGS.includes(name));
    if (unknown) throw new TypeError(`${label}.settings has no option "${unknown}". The options are ${SETTINGS.join(", ")}; other settings belong in shardloom.toml`);
    merged = { ...merged, ...settings, limits: { ...merged.limits, ...settings.limits } };
  }
  const { resident = false, background = false, timeout, limits = {} } = merged;
  if (typeof resident !== "boolean") throw new TypeError(`${label}.settings.resident must be true or false`);
  if (background !== false && (background !== true || !resident)) throw new TypeError(`${label}.settings.background keeps timeouts in memory: write { resident: true, background: true }`);
  for (const [name, value] of Object.entries(limits)) {
    if (!Number.isSafeInteger(value) || value < 0) throw new TypeError(`${label}.settings.limits.${name} must be a whole number`);
  }
  return {
    background,
    ...(resident && { resident }),
    ...(timeout !== undefined && { timeout_ms: millisecondsOf(timeout, `${label}.settings.timeout`) }),
    ...(Object.keys(limits).length > 0 && { limits }),
  };
}

/**
 * @param {string} name
 * @param {import("./decorators.js").Declaration} declaration
 * @param {Function} body
 * @param {string} label
 * @returns {Method}
 */
function methodOf(name, { kind, schemas, events = [], interrupts = false, authorizedAs = [name] }, body, label) {
  if (HOOKS.includes(name)) throw new TypeError(`${label} is a hook, which the SDK calls: remove @${kind}`);
  if (IMPLICIT.includes(name)) throw new TypeError(`${label} has a name that JavaScript reserves: rename the method`);
  if (typeOf(body).includes("Generator")) throw new TypeError(`${label} is a generator, but a method has one result: stream with this.hint() or this.publish()`);
  /** @type {[string, string][]} */
  const emptyHeaders = events.length > 0 ? [["shardloom-feed", String(events)]] : [];
  return { name, kind, body, schemas, interrupts, authorizedAs, resultName: `the result of ${name}`, headers: [["content-type", "application/json"], ...emptyHeaders], emptyHeaders };
}

/** @param {Function} Class A subclass of `Durable`. */
export function define(Class) {
  // The bundler adds an underscore to the name of a class that refers to itself.
  const name = Class.name.replace(/^_/, "");
  const { prototype } = Class;
  const declarations = declarationsOf(Class);
  const members = lineage(Class).flatMap((one) => Object.getOwnPropertyNames(one.prototype));
  for (const [index, member] of members.entries()) {
    const isOverridden = declarations.get(member)?.isOfSdk && members.indexOf(member) < index;
    if (MEMBERS.includes(member) || isOverridden) throw new TypeError(`${name}.${member} hides this.${member} of the base class: rename it`);
  }
  if (typeOf(prototype.authorize) === "AsyncFunction") throw new TypeError(`${name}.authorize is async, but it must be synchronous: remove async`);
  Object(Class)[CHECK]?.();

  const methods = new Map([...declarations].map(([member, declaration]) => [member, methodOf(member, declaration, prototype[member], `${name}.${member}`)]));
  const hasSockets = SOCKET_HOOKS.some((hook) => hook in prototype);
  if (methods.size === 0 && !hasSockets) throw new TypeError(`${name} has no method that can be called: put @call or @query before a method`);
  const names = (/** @type {(method: Method) => boolean} */ matches) => [...methods.values()].filter(matches).map((method) => method.name);
  const isHelper = (/** @type {string} */ member) => !methods.has(member) && !["constructor", ...HOOKS, ...OPTIONAL_HOOKS, ...IMPLICIT].includes(member);
  const { background, ...settings } = settingsOf(Class, name);
  const hasInterruptHook = hasSockets && "isInterrupt" in prototype && !methods.has("isInterrupt");
  if (hasInterruptHook && typeOf(prototype.isInterrupt) === "AsyncFunction") throw new TypeError(`${name}.isInterrupt is async, but it runs as a query: remove async`);
  const { strict, protocols } = Object(Class);
  if (strict === false) throw new TypeError(`${name} sets strict to false, but every class is strict: remove the field`);
  return {
    Class: /** @type {new () => Record<string, Function>} */ (Class),
    name,
    methods,
    publicNames: names((method) => method.kind !== "internal" && !method.name.startsWith("$")),
    helpers: Object.getOwnPropertyNames(prototype).filter(isHelper),
    hasSockets,
    isWorkflow: methods.has("$turn"),
    hasBackground: background,
    /** @type {string[] | undefined} */
    protocols: protocols === undefined ? undefined : [protocols].flat(),
    hasAuthorize: "authorize" in prototype,
    /** @type {string | undefined} */
    reservedPrefix: Object(Class)[RESERVED_PREFIX] ?? (background ? WAKE : undefined),
    /** The content of the custom section `shardloom-settings`. */
    settings: {
      state_scope: "object",
      read_only: names(({ kind }) => kind === "query"),
      host_only: names(({ kind }) => kind === "internal"),
      // The messages of sockets are calls of the empty method.
      interrupting: names(({ interrupts }) => interrupts).concat(hasInterruptHook ? [""] : []),
      ...settings,
    },
  };
}

/**
 * Checks the fields of a new object, which do not exist until its constructor has run.
 *
 * @param {Definition} definition
 * @param {string[]} fields
 */
export function checkFields({ name, methods }, fields) {
  for (const field of fields) {
    if (field === "state") throw new TypeError(`the field ${name}.state hides the object's durable state: remove it, and use this.state.get() and this.state.set()`);
    if (MEMBERS.includes(field) || methods.has(field)) throw new TypeError(`the field ${name}.${field} hides this.${field}: rename it`);
    if (HOOKS.includes(field)) throw new TypeError(`${name}.${field} is a field, but a hook must be a method: write ${field}() { ... }`);
  }
}
