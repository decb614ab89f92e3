// The server side of an HTTP component: runs one request as a call, for wasi:http 0.3 and for `http-handler`.

import * as http from "wasi:http/types@0.3.0";

import { encode } from "#engine";

import { beginCall, isIdle, runHousekeeping, whenIdle } from "./call.js";
import { TAKE_PARTS, sourceOf } from "./chunks.js";
import { Failure } from "./failure.js";
import { FetchError } from "./fetch-error.js";
import { HOP_BY_HOP, firstValue } from "./header-pairs.js";
import { HttpError, ROLLBACK_HEADER } from "./http-error.js";
import { Response } from "./http-message.js";
import { endBy, report } from "./mistake.js";
import { IncomingBody, OutgoingBody, fieldsOf, pairsOf } from "./wasi-message.js";

/** The length above which a body is streamed, in bytes or UTF-16 code units, so that the node need not hold all of it. */
const BUFFERED_LENGTH_MAX = 256 * 1024;

/**
 * Creates the component's exports. `answer` takes the request's head, its body as bytes or as an `IncomingBody`, and `waitUntil`.
 * The call lasts until the response body has been written, and the promises passed to `waitUntil` have settled. With `isWorker`,
 * unawaited work is treated as on workerd.
 */
export function handlerOf(answer, { isWorker = false } = {}) {
  function serveStreamed(incoming) {
    const responder = new Responder(isWorker, false);
    const head = headOf(incoming);
    const errorOf = ({ tag }) => new HttpError(400, `the request body is incomplete (${tag})`);
    const length = firstValue(head.headers, "content-length") ?? (head.method === "GET" ? 0 : NaN);
    const consume = (outcome) => http.Request.consumeBody(incoming, outcome);
    return responder.run(answer, head, new IncomingBody(responder.call, incoming, consume, errorOf, Number(length)));
  }
  const serveBuffered = (request) => new Responder(isWorker, true).run(answer, request, request.body);
  return {
    handle: async (incoming) => runHousekeeping()?.then(() => serveStreamed(incoming)) ?? serveStreamed(incoming),
    handleBuffered: (request) => runHousekeeping()?.then(() => serveBuffered(request)) ?? serveBuffered(request),
  };
}

const reportTaskFailure = (error) => report("a waitUntil task failed", error);
const addTask = (tasks, task) => void tasks.push(Promise.resolve(task).catch(reportTaskFailure));

/** The call of one request. It creates promises only where it has to wait, because they cost more than a simple handler. */
class Responder {
  constructor(isWorker, isBuffered) {
    this.call = beginCall();
    this.call.isStrict = !isWorker;
    this.isWorker = isWorker;
    this.isBuffered = isBuffered;
    this.tasks = [];
  }

  /** Returns the export's result, or a promise of it. */
  run(answer, head, content) {
    let result;
    try {
      // A closure over `this` would form a cycle with the call, and leave the whole request to the collector.
      result = answer(head, content, addTask.bind(undefined, this.tasks));
    } catch (error) {
      return this.recover(error);
    }
    if (typeof result?.then !== "function") return this.complete(result);
    return this.call.until(result).then((value) => this.complete(value), (error) => this.recover(error));
  }

  complete(result) {
    const { call } = this;
    try {
      const parts = partsOf(result);
      // A task or a streamed body continues the handler's work.
      const checks = !call.isStrict ? undefined : this.tasks.length === 0 && isWhole(parts.body) ? call.finish() : call.expectNoError();
      if (checks === undefined) return this.send(parts);
      return call.until(checks).then(() => this.send(parts)).catch((error) => this.recover(error));
    } catch (error) {
      return this.recover(error);
    }
  }

  recover(error) {
    const status = statusOf(error);
    if (status !== undefined) return this.send(new Response(`${error.message}\n`, { status, headers: [[ROLLBACK_HEADER, "true"]] }));
    if (!this.call.hasStalled) endBy(error);
    this.call.end();
    throw error;
  }

  send(parts) {
    const { status, headers, body: content } = parts;
    if (!Number.isInteger(status) || status < 100 || status > 999) throw new RangeError(`${status} is not a valid response status`);
    if (this.isBuffered && isWhole(content) && content.length <= BUFFERED_LENGTH_MAX) {
      if (this.tasks.length === 0 && isIdle()) this.call.end();
      else this.finish();
      return { tag: "buffered", val: parts };
    }
    const fields = fieldsOf(headers);
    const source = typeof content === "string" ? encode(content) : Symbol.asyncIterator in content ? sourceOf(content) : content;
    if (this.isBuffered && isWhole(content) && firstValue(headers, "content-length") === undefined) fields.append("content-length", encode(`${source.length}`));
    const body = new OutgoingBody(this.call, source);
    const [response, sent] = http.Response.new(fields, ...body.parts);
    sent[Symbol.dispose]();
    response.setStatusCode(status);
    this.finish(body);
    return this.isBuffered ? { tag: "streamed", val: response } : response;
  }

  /** Writes the body, waits for the tasks, and ends the call. */
  async finish(body = undefined) {
    const { call, tasks, isWorker } = this;
    try {
      // A pending continuation may still add a task.
      if (body === undefined) await whenIdle();
      else await call.until(body.write().catch((error) => report("the response body failed", error)));
      for (const task of tasks) await call.until(task, !isWorker).catch(reportTaskFailure);
    } catch {
      // The call has stalled, which `until` has logged.
    } finally {
      call.end();
    }
  }
}

const isWhole = (body) => typeof body === "string" || body instanceof Uint8Array;

function headOf(incoming) {
  const method = incoming.getMethod();
  const scheme = incoming.getScheme();
  const authority = incoming.getAuthority() || "localhost";
  const headers = pairsOf(incoming);
  // wasi:http hides this header.
  if (firstValue(headers, "host") === undefined) headers.unshift(["host", authority]);
  return {
    method: method.tag === "other" ? method.val : method.tag.toUpperCase(),
    origin: `${scheme?.val ?? scheme?.tag.toLowerCase() ?? "http"}://${authority}`,
    target: incoming.getPathWithQuery() ?? "/",
    headers,
  };
}

/** Returns the status of an error that becomes a response. */
function statusOf(error) {
  if (error instanceof HttpError) return error.status;
  // The modules for timers, messages, events and queries throw the errors of shard handlers.
  if (error instanceof Failure) return 500;
  if (error instanceof FetchError || (error instanceof DOMException && error.name === "TimeoutError")) return 502;
  return undefined;
}

/** Converts a handler's result. The global `Response` is recognized by its method, so that it is bundled only if used. */
function partsOf(result) {
  if (result?.[TAKE_PARTS] !== undefined) return result[TAKE_PARTS]();
  if (result instanceof Response) return result;
  if (result === undefined) return new Response(null, { status: 204 });
  if (result?.[Symbol.toStringTag] !== "Response") return new Response(result);
  const headers = [...result.headers].filter(([name]) => !HOP_BY_HOP.includes(name));
  return { status: result.status, headers, body: result.body ?? "" };
}
