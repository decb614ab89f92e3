// The gateway's routes. It has no state, and runs on whichever node receives a request.

import { CallError, forward, Refused } from "@shardloom/client/gateway";
import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";

import { login } from "./login.ts";
import { account, type App, requireSession } from "./session.ts";

const ROOM_NAME = /^[a-z0-9-]{1,32}$/;

const app = new Hono<App>();

app.route("/api", login);

// Every route below requires a login.
app.use("/api/*", requireSession);

app.get("/api/me", (c) => c.json({ user: c.var.session.user }));

app.get("/api/rooms/:room", async (c) => {
  const { user, id } = c.var.session;
  const room = c.req.param("room");
  if (!ROOM_NAME.test(room)) return c.text("A room's name must have 1 to 32 lowercase letters, digits or hyphens.", 400);
  await account(user).enterRoom(id, room);
  return forward(c.req.raw, "room", room, { subject: user, params: { session: id } });
});

app.onError((error, c) => {
  if (error instanceof HTTPException) return c.text(error.message, error.status);
  // A class has rejected the call, for example with `Conflict`. A 400 is a bug here, such as a missing method.
  if (error instanceof Refused && error.status !== 400) return new Response(error.detail, { status: error.status });
  console.error(error);
  return c.text("Something went wrong. Try again.", error instanceof CallError ? 503 : 500);
});

export default { fetch: app.fetch };
