// The callee's side of `step.call`: runs a method, and sends its outcome to the run in the same transaction.

import { decode, encode } from "#engine";

import { Failure, Invalid } from "../failure.js";
import { isHostError } from "../host-errors.js";
import { sendTo } from "../messages.js";
import { senderOf } from "../sender.js";
import { discard } from "../transaction.js";
import { parseArguments, parseOptional } from "./encoding.js";

/** @typedef {import("shardloom:shard/handler@0.1.0").Reply} Reply */

export const CALL_METHOD = "$call";
export const REPLY_METHOD = "$reply";

/**
 * @param {import("./session.js").Session} session
 * @param {import("./invocation.js").Invocation} invocation
 * @param {() => Reply | Promise<Reply>} runMethod Runs the invocation's request, which is the inner one by then.
 */
export function answerStepCall(session, invocation, runMethod) {
  const { request } = invocation;
  const [sender, [ticket, method, values]] = [senderOf(request.headers), parseArguments(decode(request.body))];
  if (sender === undefined || typeof method !== "string" || method.startsWith("$")) throw new Invalid(`only step.call can send ${CALL_METHOD}`);
  invocation.request = { ...request, method, body: encode(JSON.stringify(values ?? [])) };

  const reply = (/** @type {object} */ outcome) => {
    sendTo(sender.workload, sender.key, REPLY_METHOD, JSON.stringify([ticket, outcome]));
    return { headers: [], body: new Uint8Array() };
  };
  const succeed = (/** @type {Reply} */ { body }) => reply({ result: parseOptional(body) });
  const fail = (/** @type {unknown} */ error) => {
    // Only the method's own decision fails the step. Anything else leaves a dead letter, which can be retried.
    if (!(error instanceof Failure) || isHostError(error) || invocation.isRejected) throw error;
    session.dropDeferred();
    discard();
    return reply({ error: { code: error.tag, name: error.name, message: error.message } });
  };
  let result;
  try {
    result = runMethod();
  } catch (error) {
    return fail(error);
  }
  return result instanceof Promise ? result.then(succeed, fail) : succeed(result);
}
