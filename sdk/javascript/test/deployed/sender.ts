// Sends what its request says, and tells what came of it.

import { bucket, HttpError, Response, serve } from "@shardloom/guest/http";

export default serve(async (request) => {
  if (request.method === "PUT") throw new HttpError(404, `debit ${bucket("").increment("debits")}`);
  const { urls, init, timeout, form } = request.json() as { urls: string[]; init?: object; timeout?: number; form?: Record<string, string> };
  const body = new FormData();
  for (const [name, value] of Object.entries(form ?? {})) body.append(name, value);
  const options = { ...init, ...(timeout && { signal: AbortSignal.timeout(timeout) }), ...(form && { body }) };
  try {
    const responses = await Promise.all(urls.map((url) => fetch(url, options)));
    const told = responses.map(async (one) => ({ status: one.status, url: one.url, redirected: one.redirected, text: await one.text() }));
    return Response.json(await Promise.all(told));
  } catch (error) {
    if (error.name === "TimeoutError") return new Response("too late", { status: 504 });
    throw error;
  }
});
