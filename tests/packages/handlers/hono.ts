// An HTTP component that uses Hono's JWT middleware, signed cookies, forms and streaming helper.

import { serveFetch } from "@shardloom/guest/fetch";
import { Hono } from "hono";
import { getSignedCookie, setSignedCookie } from "hono/cookie";
import { jwt, sign } from "hono/jwt";
import { streamSSE } from "hono/streaming";

const SECRET = "a secret of at least thirty-two bytes";

const app = new Hono();

app.post("/token", async (c) => c.text(await sign({ sub: await c.req.text() }, SECRET, "HS256")));
app.get("/private", jwt({ secret: SECRET, alg: "HS256" }), (c) => c.json(c.get("jwtPayload")));

app.post("/session", async (c) => {
  await setSignedCookie(c, "user", await c.req.text(), SECRET, { httpOnly: true });
  await setSignedCookie(c, "theme", "dark", SECRET);
  return c.body(null, 204);
});
app.get("/session", async (c) => c.json(await getSignedCookie(c, SECRET)));

app.post("/upload", async (c) => {
  const { title, file } = await c.req.parseBody();
  if (!(file instanceof File)) return c.text("file is missing", 400);
  return c.json({ title, name: file.name, type: file.type, bytes: [...new Uint8Array(await file.arrayBuffer())] });
});

// Sends each event after the server at `next` has answered a request.
app.get("/events", (c) =>
  streamSSE(c, async (stream) => {
    for (const data of ["one", "two", "three"]) {
      await stream.writeSSE({ data });
      await (await fetch(`${c.req.query("next")}/${data}`)).text();
    }
  }),
);

app.get("/endless", (c) =>
  streamSSE(c, async (stream) => {
    stream.onAbort(() => console.log("the client has left"));
    while (!stream.aborted) {
      await stream.writeSSE({ data: "tick" });
      await stream.sleep(10);
    }
  }),
);

export const handler = serveFetch(app.fetch);
