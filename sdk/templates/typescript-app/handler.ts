// The gateway's routes. It has no state, and runs on whichever node receives a request.

import { CallError, forward, Refused } from "@shardloom/client/gateway";
import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";

import { login } from "./login.ts";
import { account, type App, requireSession } from "./session.ts";

const app = new Hono<App>();

app.route("/api", login);

// Every route below requires a login.
app.use("/api/*", requireSession);

app.get("/api/me", (c) => c.json({ user: c.var.session.user }));

app.get("/api/rooms/:room{[a-z0-9-]{1,32}}", async (c) => {
  const { user, id } = c.var.session;
  const room = c.req.param("room");
  await account(c, user).enterRoom(id, room);
  return forward(c.req.raw, c.env.ROOMS, room, { subject: user, params: { session: id } });
});

app.onError((error, c) => {
  if (error instanceof HTTPException) return c.text(error.message, error.status);
  // A class has rejected the call, for example with `Conflict`. A 400 is a bug here, such as a missing method.
  if (error instanceof Refused && error.status !== 400) return new Response(error.detail, { status: error.status });
  console.error(error);
  return c.text("Something went wrong. Try again.", error instanceof CallError ? 503 : 500);
});

export default { fetch: app.fetch };
