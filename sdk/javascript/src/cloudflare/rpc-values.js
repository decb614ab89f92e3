// The arguments and results of RPC. Besides cloneable data, each can be a `Request`, `Response` or `Headers`.

import { Headers, headersOfPairs, pairsOfHeaders } from "../web/headers.js";
import { Request, cfOf } from "../web/request.js";
import { Response, givenStatusTextOf } from "../web/response.js";
import { serializePlain } from "./serialization.js";
import { unsupported } from "./unsupported.js";
import { encodeMessage, takeBody } from "./wire.js";

/** @typedef {{ index: number, type: string, url?: string, body?: Uint8Array | null, headers: [string, string][] }} HttpValue */

/** @param {unknown} value */
const isHttpValue = (value) => value instanceof Request || value instanceof Response || value instanceof Headers;

/**
 * @param {Request | Response | Headers} value
 * @param {typeof takeBody} readBody
 */
async function describe(value, readBody) {
  if (value instanceof Headers) return { type: "Headers", headers: pairsOfHeaders(value) };
  const message = { headers: pairsOfHeaders(value.headers), body: Reflect.get(value, "body") && ((await readBody(value)) ?? new Uint8Array()) };
  if (value instanceof Request) return { ...message, type: "Request", url: value.url, method: value.method, redirect: Reflect.get(value, "redirect"), cf: cfOf(value) };
  if (value.status === 101) throw unsupported("WebSockets over RPC", "use the stub's fetch");
  return { ...message, type: "Response", status: value.status, statusText: givenStatusTextOf(value) };
}

/**
 * @param {unknown[]} given
 * @param {typeof takeBody} readBody
 */
async function extractHttpValues(given, readBody) {
  /** @type {HttpValue[]} */
  const http = [];
  for (const [index, value] of given.entries()) if (isHttpValue(value)) http.push({ index, ...(await describe(value, readBody)) });
  return { values: given.map((value) => (isHttpValue(value) ? null : value)), http };
}

/**
 * Encodes a message with RPC values. Unless there are bodies to read, it copies them before it returns.
 *
 * @param {{ values: unknown[] } & Record<string, unknown>} head
 */
function encodeValues(head, readBody = takeBody) {
  if (!head.values.some(isHttpValue)) return encodeMessage(head);
  return extractHttpValues(head.values, readBody).then((extracted) => encodeMessage({ ...head, ...extracted }));
}

/**
 * Most calls have only plain values, and a template costs a fraction of serializing the head.
 *
 * @param {string | undefined} name The object's.
 * @param {string} member
 * @param {unknown[] | undefined} args Undefined to read a property.
 */
export function encodeCall(name, member, args) {
  const values = args?.length === 0 ? "[]" : serializePlain(args);
  if (values === undefined) return encodeValues({ name, member, isCall: args !== undefined, values: args ?? [] });
  const nameField = name === undefined ? "" : `"name":${JSON.stringify(name)},`;
  return `{${nameField}"member":${JSON.stringify(member)},"isCall":true,"values":${values}}`;
}

/**
 * @param {unknown} result
 * @param {typeof takeBody} readBody
 */
export function encodeResult(result, readBody) {
  if (result === undefined) return '{"values":[]}';
  const text = serializePlain(result);
  return text === undefined ? encodeValues({ values: [result] }, readBody) : `{"values":[${text}]}`;
}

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
