// Calls the node or the baseline with the least client code.

import { Agent, request } from "node:http";
import { text } from "node:stream/consumers";

export const WORKLOAD = "interfaces";
const agent = new Agent({ keepAlive: true });

export const urlOf = (origin, key, method) => `${origin}/v1/call/${WORKLOAD}/${key}?method=${method}`;

/** Resolves to the response once its head has arrived. */
export function open(url, options, body) {
  return new Promise((resolve, reject) => request(url, { agent, ...options }, resolve).on("error", reject).end(body));
}

/** Resolves to the body of a successful response. */
export async function send(url, options, body) {
  const response = await open(url, options, body);
  const content = await text(response);
  if (response.statusCode >= 300) throw new Error(`${url}: ${response.statusCode} ${content}`);
  return content;
}

export const call = (origin, key, method, ...values) => send(urlOf(origin, key, method), { method: "POST" }, JSON.stringify(values));
export const query = (origin, key, method) => send(urlOf(origin, key, method));

export async function repeat(count, action) {
  for (let index = 0; index < count; index++) await action(index);
}

/** Like `repeat`, but 16 at a time. */
export function repeatConcurrently(count, action) {
  let next = 0;
  const work = async () => {
    while (next < count) await action(next++);
  };
  return Promise.all(Array.from({ length: 16 }, work));
}
