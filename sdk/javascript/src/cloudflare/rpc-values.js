// The arguments and results of RPC. Besides cloneable data, each can be a `Request`, `Response` or `Headers`.

import { encode } from "../utf8.js";
import { Headers, headersOfPairs, pairsOfHeaders } from "../web/headers.js";
import { Request, cfOf } from "../web/request.js";
import { Response } from "../web/response.js";
import { isJsonPrimitive } from "./serialization.js";
import { unsupported } from "./unsupported.js";
import { encodeMessage, readBody } from "./wire.js";

/** @typedef {{ index: number, type: string, url?: string, body?: Uint8Array | null, headers: [string, string][] }} HttpValue */

/** @param {unknown} value */
const isHttpValue = (value) => value instanceof Request || value instanceof Response || value instanceof Headers;

/** @param {Request | Response | Headers} value */
async function describe(value) {
  if (value instanceof Headers) return { type: "Headers", headers: pairsOfHeaders(value) };
  const message = { headers: pairsOfHeaders(value.headers), body: await readBody(value) };
  if (value instanceof Request) return { ...message, type: "Request", url: value.url, method: value.method, cf: cfOf(value) };
  if (value.status === 101) throw unsupported("WebSockets over RPC", "use the stub's fetch");
  return { ...message, type: "Response", status: value.status, statusText: value.statusText };
}

/** @param {unknown[]} given */
async function extractHttpValues(given) {
  /** @type {HttpValue[]} */
  const http = [];
  for (const [index, value] of given.entries()) if (isHttpValue(value)) http.push({ index, ...(await describe(value)) });
  return { values: given.map((value) => (isHttpValue(value) ? null : value)), http };
}

/**
 * Encodes a message with RPC values. Unless there are bodies to read, it copies them before it returns.
 *
 * @param {{ values: unknown[] } & Record<string, unknown>} head Its other fields must be JSON.
 */
export function encodeValues(head) {
  const { values } = head;
  if (values.every(isJsonPrimitive)) return encode(JSON.stringify(head));
  if (!values.some(isHttpValue)) return encodeMessage(head);
  return extractHttpValues(values).then((extracted) => encodeMessage({ ...head, ...extracted }));
}

/** @param {unknown} result */
export const encodeResult = (result) => encodeValues({ values: result === undefined ? [] : [result] });

/** @param {{ values: unknown[], http?: HttpValue[] }} head */
export function valuesOf({ values, http }) {
  if (http === undefined) return values;
  for (const value of http) {
    const init = { ...value, headers: headersOfPairs(value.headers) };
    if (value.type === "Request") values[value.index] = new Request(value.url, init);
    else values[value.index] = value.type === "Response" ? new Response(value.body, init) : init.headers;
  }
  return values;
}
