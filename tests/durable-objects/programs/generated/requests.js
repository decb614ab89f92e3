// Interprets the plans of `generators/requests.js`, in the Worker and in objects.

import { DurableObject, env } from "cloudflare:workers";

import { BODIES, READERS, describeHeaders } from "./messages.js";
import { describe, outcomeOf } from "./values.js";

const HEADER_FORMS = { pairs: (pairs) => pairs, record: Object.fromEntries, instance: (pairs) => new Headers(pairs) };

function initOf(recipe) {
  if (!recipe) return undefined;
  const { headers, body } = recipe;
  return { ...recipe, ...(headers && { headers: HEADER_FORMS[headers[0]](headers[1]) }), ...(body && { body: BODIES[body]() }) };
}

const stateOf = (message) => ({ hasBody: message.body !== null, bodyUsed: message.bodyUsed, locked: message.body?.locked });

function inspect(message) {
  const fields = message instanceof Request ? ["method", "url", "redirect", "cache", "mode", "credentials"] : ["status", "statusText", "ok", "url", "redirected", "type"];
  return { ...Object.fromEntries(fields.map((name) => [name, describe(message[name])])), headers: describeHeaders(message.headers), ...stateOf(message) };
}

/** Each returns the message that replaces the given one. */
const CONSTRUCTORS = {
  clone: (message) => message.clone(),
  copyRequest: (request, init) => new Request(request, initOf(init)),
  moveRequest: (request, url) => new Request(url, request),
  request: (_, url, init) => new Request(url, initOf(init)),
  copyResponse: (response) => new Response(response.body, response),
  rewrap: (response, init) => new Response(response.body, initOf(init)),
  replaceBody: (response, body) => new Response(BODIES[body](), response),
  transform: (response) => new Response(response.body?.pipeThrough(new TransformStream()), response),
  response: (_, body, init) => new Response(BODIES[body](), initOf(init)),
  json: (_, value, init) => Response.json(value, initOf(init)),
  redirect: (_, url, status) => Response.redirect(url, status),
};

const OBSERVERS = {
  inspect,
  header(message, method, name, value) {
    const result = message.headers[method](name, value);
    return [typeof result === "string" ? describeHeaders([[name, result]]) : result, describeHeaders(message.headers), message.headers.getSetCookie()];
  },
  read: async (message, reader) => [await outcomeOf(() => READERS[reader](message)), message.bodyUsed],
  readClone: async (message, reader) => [await outcomeOf(() => READERS[reader](message.clone())), stateOf(message)],
};

/** One party's handling of a request. */
class Visit {
  /**
   * @param {string} name That of the object that a forwarded request reaches.
   * @param {unknown[]} notes
   */
  constructor(name, notes) {
    this.name = name;
    this.notes = notes;
  }

  async #apply(message, operations) {
    for (const [name, ...args] of operations) {
      const outcome = await outcomeOf(() => {
        if (name in OBSERVERS) return OBSERVERS[name](message, ...args);
        const previous = message;
        message = CONSTRUCTORS[name](previous, ...args);
        return [inspect(message), previous.bodyUsed];
      });
      this.notes.push([name, outcome]);
    }
    return message;
  }

  async #forward(request, { init, redirects, visit }) {
    const stub = env.Responder.getByName(this.name);
    await stub.prepare({ redirects, visit });
    try {
      return await stub.fetch(request, initOf(init));
    } catch (error) {
      return new Response(`fetch threw ${error.name}`, { status: 502 });
    } finally {
      this.notes.push(["forwarded", request.bodyUsed, await stub.notes()]);
    }
  }

  async #answer(request, [kind, argument]) {
    if (kind === "forward") return this.#forward(request, argument);
    if (kind === "create") return this.#apply(new Response("fallback"), [argument]);
    // The body is buffered, because a response that streams its own request can outlive it.
    const body = await request.blob().catch(() => "used");
    return new Response(body, { headers: [...request.headers].filter(([name]) => /^x-[ab]|cookie|content-type/.test(name)) });
  }

  async handle(request, plan) {
    return this.#apply(await this.#answer(await this.#apply(request, plan.request), plan.answer), plan.response);
  }
}

export class Responder extends DurableObject {
  #notes = [];

  prepare(plan) {
    this.ctx.storage.kv.put("plan", plan);
  }

  plan() {
    return this.ctx.storage.kv.get("plan");
  }

  notes(added = []) {
    this.#notes.push(...added);
    return this.#notes;
  }

  async fetch(request) {
    const { redirects, visit } = this.plan();
    if (redirects.length === 0) return new Visit(`>${this.ctx.id.name}`, this.#notes).handle(request, visit);
    const [status, location] = redirects.shift();
    this.prepare({ redirects, visit });
    this.#notes.push(["redirected", inspect(request), await READERS.text(request)]);
    return new Response("moved", { status, headers: location === null ? {} : { location } });
  }
}

export async function handleExchange(request, name) {
  const stub = env.Responder.getByName(name);
  const notes = [];
  const response = await new Visit(`>${name}`, notes).handle(request, await stub.plan());
  await stub.notes(notes);
  // The servers' own error pages differ.
  return response.bodyUsed || response.body?.locked ? new Response("unusable", { status: 500 }) : response;
}
