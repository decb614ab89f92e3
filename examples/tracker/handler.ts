// The gateway. It has no state, and runs on whichever node receives a request.

import { CallError, Refused } from "@shardloom/client/gateway";
import { Invalid } from "@shardloom/guest";
import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";

import { attachments } from "./routes/attachments.ts";
import type { App } from "./routes/context.ts";
import { items } from "./routes/items.ts";
import { login, requireSession } from "./routes/login.ts";
import { orgs } from "./routes/orgs.ts";

const app = new Hono<App>();

app.route("/api", login);
app.use("/api/orgs/*", requireSession);
app.route("/api/orgs/:org", orgs);
app.route("/api/orgs/:org/projects/:project", items);
app.route("/api/orgs/:org/projects/:project", attachments);

app.onError((error, c) => {
  if (error instanceof HTTPException) return c.text(error.message, error.status);
  if (error instanceof Invalid) return c.text(error.message, 400);
  // A class has rejected the call. It does not reveal whether another tenant's project exists.
  if (error instanceof Refused) return new Response(error.detail, { status: error.detail.startsWith("not authorized") ? 403 : error.status });
  console.error(error);
  return c.text("Something went wrong. Try again.", error instanceof CallError ? 503 : 500);
});

export default { fetch: app.fetch };
