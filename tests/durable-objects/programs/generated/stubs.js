// Interprets the programs of `generators/stubs.js`.

import { DurableObject, env, exports } from "cloudflare:workers";

import { build, describe, describeFully, outcomeOf } from "./values.js";

const SPELLINGS = {
  same: (text) => text,
  upper: (text) => text.toUpperCase(),
  short: (text) => text.slice(1),
  long: (text) => `${text}00`,
  mistyped: (text) => `${text[0] === "0" ? "1" : "0"}${text.slice(1)}`,
  notHex: (text) => `g${text.slice(1)}`,
};

const WAITS = {
  await: async (result) => await result,
  then: (result) => result.then((value) => value),
  twice: async (result) => (await result, await result),
  finally: (result) => result.finally(() => {}),
  all: (result) => Promise.all([result]).then(([value]) => value),
};

/** Only the errors that the program has thrown have the same message on both runtimes. */
function describeFailure([kind, name], error, id) {
  // workerd reports the right ID only to the Worker, and only for a method.
  const hasId = error instanceof Error && error.durableObjectId === id;
  delete error.durableObjectId;
  const isOwn = name === "failing" || (kind !== "mutation" && /^raise/.test(name));
  if (isOwn && !/could not (be cloned|serialize)/i.test(error?.message)) return ["threw", describe(error), name !== "failing" && hasId];
  return ["failed", error.name, error.remote ?? null];
}

class Caller {
  #stub;

  /** @param {string} scope The prefix of the names of the objects that this caller uses. */
  constructor(scope) {
    this.scope = scope;
  }

  async run(program) {
    const transcript = [];
    for (const [name, ...args] of program) transcript.push([name, await outcomeOf(() => this[name](...args))]);
    return transcript;
  }

  #idOf({ namespace, name, route }) {
    if (route === "unique") return env[namespace].newUniqueId();
    if (route === "uniqueText") return env[namespace].idFromString(`${env[namespace].newUniqueId()}`);
    return (route === "exports" ? exports : env)[namespace].idFromName(this.scope + name);
  }

  async id(address, other, namespace, spelling) {
    const id = this.#idOf(address);
    const parse = () => env[namespace].idFromString(SPELLINGS[spelling](id.toString()));
    return {
      shape: [id.name, /^[0-9a-f]{64}$/.test(id), JSON.stringify(id), id.jurisdiction],
      equals: [id.equals(id), id.equals(this.#idOf(address)), id.equals(this.#idOf(other)), `${id}` === `${this.#idOf(other)}`],
      parsed: await outcomeOf(() => [parse().equals(id), parse().name, `${parse()}` === `${id}`]),
      stub: await outcomeOf(() => env[address.namespace].get(id).id.equals(id)),
    };
  }

  select(address) {
    const namespace = env[address.namespace];
    this.#stub = address.route === "getByName" ? namespace.getByName(this.scope + address.name) : namespace.get(this.#idOf(address));
    return [this.#stub.name, this.#stub.id.name, Object.keys(this.#stub).sort(), typeof this.#stub.then, typeof this.#stub.anything];
  }

  #start([kind, first, second]) {
    const stub = this.#stub;
    if (kind === "property") return stub[first];
    if (kind === "pipeline") return second.reduce((result, key) => result[key], stub.create(first));
    if (kind === "fetch") return stub.fetch(`https://object/${first}`, { method: "POST", body: second });
    const containers = [];
    if (kind === "method") return stub[first](...second.map((recipe) => build(recipe, containers)));
    const list = [build(first)];
    const result = stub.record(list);
    list.push("added after the call");
    return result;
  }

  /** Starts a call at once, and never rejects. */
  async call(call, wait) {
    try {
      return await describeFully(await WAITS[wait](this.#start(call)));
    } catch (error) {
      return describeFailure(call, error, this.scope.startsWith(">") ? null : `${this.#stub.id}`);
    }
  }

  /** The object's log shows the order of the calls. */
  async burst(calls, direction) {
    const pending = calls.map((call) => this.call(call, "then"));
    const outcomes = [];
    for (const outcome of direction === "forward" ? pending : pending.reverse()) outcomes.push(await outcome);
    return outcomes;
  }

  async nested(transport, program) {
    const scope = `>${this.scope}`;
    if (transport === "rpc") return this.#stub.run(scope, program);
    return (await this.#stub.fetch("https://object/run", { method: "POST", body: JSON.stringify([scope, program]) })).json();
  }
}

export const runStubProgram = (scope, program) => new Caller(scope).run(program);

class Base extends DurableObject {
  inherited() {
    return "from the base class";
  }
}

export class Left extends Base {
  field = "private";
  arrow = () => "private";
  #log = [];

  get log() {
    return [...this.#log];
  }

  get constant() {
    return { a: [1, 2] };
  }

  get failing() {
    throw new RangeError("from a getter");
  }

  record(...args) {
    this.#log.push(args.length);
    const seen = [];
    return Promise.all(args.map((value) => ([Headers, Request, Response].some((Class) => value instanceof Class) ? describeFully(value) : describe(value, seen))));
  }

  echo(value) {
    this.#log.push("echo");
    return value;
  }

  create(recipe) {
    this.#log.push("create");
    return build(recipe);
  }

  async createLater(recipe) {
    await this.ctx.storage.get("count");
    return this.create(recipe);
  }

  raise(recipe) {
    this.#log.push("raise");
    throw build(recipe);
  }

  async raiseLater(recipe) {
    await this.increment();
    this.raise(recipe);
  }

  async increment() {
    const count = ((await this.ctx.storage.get("count")) ?? 0) + 1;
    await this.ctx.storage.put("count", count);
    return count;
  }

  identify() {
    return [this.constructor.name, this.ctx.id.name];
  }

  run(scope, program) {
    return runStubProgram(scope, program);
  }

  async fetch(request) {
    const action = new URL(request.url).pathname.slice(1);
    this.#log.push(`fetch ${action}`);
    if (action === "run") return Response.json(await this.run(...(await request.json())));
    if (action === "raise") throw build(await request.json());
    return action === "record" ? new Response(await request.text()) : undefined;
  }
}

export class Right extends Left {}
