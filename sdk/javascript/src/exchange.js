// One request to another host, and its response, by wasi:http 0.3.

import { send } from "wasi:http/client@0.3.0";
import * as http from "wasi:http/types@0.3.0";

import { IncomingBody, OutgoingBody, fieldsOf, pairsOf } from "./wasi-message.js";

const METHODS = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

/**
 * Sends a request, and returns `status`, `headers` and an `IncomingBody` as soon as the response head arrives.
 * `errorOf(code, detail)` creates the error for a failure. The signal aborts the request and both bodies.
 */
export function exchange(call, { method, url, headers, content, signal }, errorOf) {
  const failure = ({ tag, val }) => errorOf(tag, (typeof val === "string" ? val : val?.rcode) ?? undefined);
  const fields = fieldsOf(headers);
  const upload = new OutgoingBody(call, content);
  const [request, sent] = http.Request.new(fields, ...upload.parts, null);
  sent[Symbol.dispose]();
  try {
    request.setMethod(METHODS.includes(method) ? { tag: method.toLowerCase() } : { tag: "other", val: method });
    request.setScheme({ tag: url.protocol.slice(0, -1).toUpperCase() });
    request.setAuthority(url.host);
    request.setPathWithQuery(url.pathname + url.search);
  } catch (cause) {
    request[Symbol.dispose]?.();
    upload.abort();
    throw new TypeError(`the method or URL of the request to ${url.origin} was rejected`, { cause });
  }

  return new Promise((resolve, reject) => {
    const sending = send(request);
    let [body, isAborted] = [undefined, false];
    function abort(reason) {
      isAborted = true;
      sending.cancel?.();
      upload.abort();
      body?.abort(reason);
      reject(reason);
    }
    function receive(response) {
      // The response can arrive before the cancellation takes effect.
      if (isAborted || call.hasEnded) return response[Symbol.dispose]?.();
      body = new IncomingBody(call, response, (outcome) => http.Response.consumeBody(response, outcome), failure);
      resolve({ status: response.getStatusCode(), headers: pairsOf(response), body });
    }
    const release = call.defer(() => sending.cancel?.());
    call
      .wait(sending.then(receive))
      .catch((error) => isAborted || abort(error?.payload?.tag === undefined ? error : failure(error.payload)))
      .then(release);
    upload.write().catch(abort);
    signal.addEventListener("abort", () => abort(signal.reason), { once: true });
  });
}
