// The server side of wasi:http 0.3: runs one request as a call.

import * as http from "wasi:http/types@0.3.0";

import { beginCall, runHousekeeping } from "./call.js";
import { TAKE_CONTENT, sourceOf } from "./chunks.js";
import { Failure } from "./failure.js";
import { FetchError } from "./fetch-error.js";
import { HOP_BY_HOP } from "./header-pairs.js";
import { HttpError, ROLLBACK_HEADER } from "./http-error.js";
import { Response } from "./http-message.js";
import { endBy, report } from "./mistake.js";
import { IncomingBody, OutgoingBody, fieldsOf, pairsOf } from "./wasi-message.js";

/**
 * Creates the component's export. `answer` takes the request's head, its `IncomingBody` and `waitUntil`. The call lasts
 * until the response body has been written, and the promises passed to `waitUntil` have settled. With `repliesEarly`, the
 * body ends without waiting for them, and unawaited work is treated as on workerd.
 */
export function handlerOf(answer, { repliesEarly = false } = {}) {
  return { handle: (incoming) => new Promise((respond, fail) => serveRequest(incoming, answer, respond, repliesEarly).catch(fail)) };
}

const reportTaskFailure = (error) => report("a waitUntil task failed", error);

async function serveRequest(incoming, answer, respond, repliesEarly) {
  const busy = runHousekeeping();
  if (busy !== undefined) await busy;
  const call = beginCall();
  call.isStrict = !repliesEarly;
  try {
    const head = headOf(incoming);
    const errorOf = ({ tag }) => new HttpError(400, `the request body is incomplete (${tag})`);
    const length = head.headers.find(([name]) => name === "content-length")?.[1] ?? (head.method === "GET" ? 0 : NaN);
    const content = new IncomingBody(call, incoming, (outcome) => http.Request.consumeBody(incoming, outcome), errorOf, Number(length));
    const tasks = [];
    const waitUntil = (task) => void tasks.push(Promise.resolve(task).catch(reportTaskFailure));
    const [response, body] = await call.until(responseTo(call, () => answer(head, content, waitUntil), tasks));
    respond(response);
    await call.until(body.write(repliesEarly ? [] : tasks).catch((error) => report("the response body failed", error)));
    if (repliesEarly) for (const task of tasks) await call.until(task, false).catch(reportTaskFailure);
  } finally {
    call.end();
  }
}

function headOf(incoming) {
  const method = incoming.getMethod();
  const scheme = incoming.getScheme();
  const authority = incoming.getAuthority() ?? undefined;
  return {
    method: method.tag === "other" ? method.val : method.tag.toUpperCase(),
    target: incoming.getPathWithQuery() ?? "/",
    headers: pairsOf(incoming),
    scheme: scheme === null ? undefined : (scheme.val ?? scheme.tag.toLowerCase()),
    authority,
    origin: `${scheme?.val ?? scheme?.tag.toLowerCase() ?? "http"}://${authority || "localhost"}`,
  };
}

async function responseTo(call, answer, tasks) {
  try {
    const parts = partsOf(await answer());
    // A task or a streamed body continues the handler's work.
    const isComplete = tasks.length === 0 && parts.body instanceof Uint8Array;
    if (call.isStrict) await (isComplete ? call.finish() : call.expectNoError());
    return hostResponse(call, parts);
  } catch (error) {
    const status = statusOf(error);
    if (status !== undefined) return hostResponse(call, new Response(`${error.message}\n`, { status, headers: [[ROLLBACK_HEADER, "true"]] }));
    endBy(error);
    throw error;
  }
}

/** Returns the status of an error that becomes a response. */
function statusOf(error) {
  if (error instanceof HttpError) return error.status;
  // The modules for timers, messages, events and queries throw the errors of shard handlers.
  if (error instanceof Failure) return 500;
  if (error instanceof FetchError || (error instanceof DOMException && error.name === "TimeoutError")) return 502;
  return undefined;
}

/** Converts a handler's result. The global `Response` is recognized by its tag, so that it is bundled only if used. */
function partsOf(result) {
  if (result instanceof Response) return result;
  if (result === undefined) return new Response(null, { status: 204 });
  if (result?.[Symbol.toStringTag] !== "Response") return new Response(result);
  const headers = [...result.headers].filter(([name]) => !HOP_BY_HOP.includes(name));
  return { status: result.status, headers, body: result[TAKE_CONTENT]?.() ?? result.body ?? new Uint8Array() };
}

function hostResponse(call, { status, headers, body: content }) {
  if (!Number.isInteger(status) || status < 100 || status > 999) throw new RangeError(`${status} is not a valid response status`);
  const fields = fieldsOf(headers);
  const body = new OutgoingBody(call, Symbol.asyncIterator in content ? sourceOf(content) : content);
  const [response, sent] = http.Response.new(fields, ...body.parts);
  sent.drop();
  response.setStatusCode(status);
  return [response, body];
}
