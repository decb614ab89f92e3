// Keeps notes by name: `GET /` is the page, `GET /ada` tells Ada's notes, and `POST /ada` with `{"text": "Buy tea"}` adds one.

import { bucket, HttpError, type Request, Response, serve } from "@shardloom/guest/http";

import page from "./page.html" with { type: "text" };

interface Note {
  text: string;
  at: number;
}

export const handler = serve((request) => {
  const [name, ...rest] = request.segments;
  if (!name) return new Response(page, { headers: { "content-type": "text/html; charset=utf-8" } });
  if (rest.length > 0) throw new HttpError(404, "there is / and /NAME");
  // With the name in the row's key, it works with either `state_scope`.
  const notes = bucket("notes").getJson<Note[]>(name) ?? [];
  if (request.method === "GET") return Response.json(notes);
  if (request.method !== "POST") throw new HttpError(405, "there are GET and POST");
  notes.push({ text: textOf(request), at: Date.now() });
  bucket("notes").setJson(name, notes);
  return Response.json(notes, { status: 201 });
});

/** A body is whatever its caller has sent, so it is checked. */
function textOf(request: Request): string {
  const text = (request.json() as { text?: unknown } | null)?.text;
  if (typeof text !== "string" || text === "") throw new HttpError(400, 'the body must be like {"text": "Buy tea"}');
  return text;
}
