// The stub that `world.object` returns. `object-types.d.ts` documents it.

import { encode } from "#engine";

import { checkSignal, encodeArguments, parseOptional } from "../src/class/encoding.js";
import { headerPairs } from "../src/header-pairs.js";
import { wellFormed } from "./well-formed.js";
import { definitionOf } from "./class-host.js";
import { within } from "./current.js";
import { ask, rows, text } from "./pipe.js";
import { TestSocket } from "./socket.js";

/** @typedef {import("./object-types.js").ClientOptions} ClientOptions */

/**
 * Returns the headers that a node would pass on and add.
 *
 * @param {ClientOptions} options
 * @returns {[string, string][]}
 */
function headersOf({ caller, headers = {} }) {
  /** @type {[string, string][]} */
  const pairs = headerPairs(headers).map(([name, value]) => [name.toLowerCase(), value]);
  return pairs.filter(([name]) => !name.startsWith("shardloom-")).concat(caller === undefined ? [] : [["shardloom-caller", caller]]);
}

/** @param {Uint8Array} bytes */
function jsonOrBytes(bytes) {
  try {
    return JSON.parse(text(bytes));
  } catch {
    return bytes;
  }
}

/**
 * @param {import("./class-host.js").WorldInternals} world
 * @param {Function} Class
 * @param {string} key
 * @param {ClientOptions} options
 */
export function testObject(world, Class, key, options) {
  const { settings, isWorkflow } = definitionOf(Class);
  if (typeof key !== "string") throw new TypeError('world.object expects a class and a key, as in world.object(Room, "lobby")');

  /** @type {<T>(work: () => Promise<T>) => Promise<T>} The class is deployed on use, so that a stub survives `world.reset()`. */
  const inTurn = (work) =>
    world.inTurn(async () => {
      await world.classes.flushBeforeDeploy(Class);
      world.classes.deploy(Class);
      try {
        return await work();
      } finally {
        await world.classes.settle();
      }
    });

  /** Returns the headers of a message. By default, the object has sent it to itself. */
  function messageHeaders() {
    const { workload, key: sender } = options.sender ?? { workload: world.place.workload, key };
    return /** @type {[string, string][]} */ ([["shardloom-from", `message ${workload} ${encodeURIComponent(sender)}`]]);
  }

  /** @type {(method: string, values: unknown[], isInternal: boolean) => Promise<unknown>} */
  async function call(method, values, isInternal) {
    if (isWorkflow) checkSignal(method, values);
    const request = wellFormed({ key, method, headers: isInternal ? messageHeaders() : headersOf(options), body: encode(encodeArguments(values, method)) });
    return inTurn(async () => {
      if (!isInternal && settings.interrupting.includes(method)) {
        await world.classes.start("question", { ...request, headers: [...request.headers, ["shardloom-interrupt", "check"]] });
      }
      return parseOptional((await world.classes.start("begin", request)).body);
    });
  }

  const controls = {
    /** @param {import("./object-types.js").ConnectOptions} given */
    $connect({ params = {}, ...own } = {}) {
      const headers = headersOf({ ...options, ...own });
      const given = new URLSearchParams();
      for (const [name, value] of Object.entries(params)) if (value !== undefined && value !== null) given.append(name, value);
      headers.push(["shardloom-params", String(given)]);
      return inTurn(async () => {
        const socket = new TestSocket(world, key, headers);
        await socket.open();
        return socket;
      });
    },

    $events() {
      const heard = world.hear();
      const own = heard.filter((told) => told.key === key && (told.kind === "event" || told.kind === "hint"));
      heard.splice(0, heard.length, ...heard.filter((told) => !own.includes(told)));
      return own.map(({ kind, topic, data }) => ({ name: topic, data: JSON.parse(data), ...(kind === "hint" && { ephemeral: true }) }));
    },

    $state() {
      world.classes.deploy(Class);
      world.begin("question", key, "");
      const values = rows(3, "values").filter(([bucket]) => !bucket);
      ask("end", "raised");
      return Object.fromEntries(values.map(([, name, value]) => [text(name), jsonOrBytes(value)]));
    },

    /** @type {(statement: string, ...parameters: unknown[]) => object[]} */
    $sql(statement, ...parameters) {
      world.classes.deploy(Class);
      return world.sql(key, statement, ...parameters);
    },

    $timers: () => world.timers(key),

    $evict: () => world.classes.evict(key),
  };
  const internal = stubOf({}, (name, values) => call(name, values, true));
  return stubOf({ $internal: internal }, (name, values) => {
    return Object.hasOwn(controls, name) ? within(world, () => Reflect.get(controls, name)(...values)) : call(name, values, false);
  });
}

/**
 * Returns an object with these properties, on which any other name is a method.
 *
 * @param {object} properties
 * @param {(name: string, values: unknown[]) => unknown} call
 */
function stubOf(properties, call) {
  return new Proxy(properties, {
    get(_, name) {
      if (typeof name !== "string" || name === "then" || Object.hasOwn(properties, name)) return Reflect.get(properties, name);
      return (/** @type {unknown[]} */ ...values) => call(name, values);
    },
  });
}
