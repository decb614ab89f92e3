import fetch, { AbortError, Headers } from "node-fetch";

export const work = "POST text, abort a request";
export const expected = [{ method: "POST", path: "/echo", body: "hello" }, true];

export async function run(mock) {
  const response = await fetch(`${mock}/echo`, { method: "POST", body: "hello", headers: new Headers({ accept: "application/json" }) });
  return [await response.json(), await fetch(mock, { signal: AbortSignal.abort() }).catch((error) => error instanceof AbortError)];
}
