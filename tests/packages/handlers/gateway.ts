// A gateway with Hono's middleware, in front of `gateway-target.ts`.

import { Hono } from "hono";
import { basicAuth } from "hono/basic-auth";
import { bodyLimit } from "hono/body-limit";
import { cors } from "hono/cors";
import { etag } from "hono/etag";
import { jwt, sign } from "hono/jwt";
import { logger } from "hono/logger";
import { requestId } from "hono/request-id";
import { secureHeaders } from "hono/secure-headers";
import { timeout } from "hono/timeout";

import { forward, type GatewayObjectOptions, object } from "../../../sdk/client-javascript/gateway.js";
import type Target from "./gateway-target.ts";

// Reading it here defers the top-level code to each instance's start.
const secret = process.env.SECRET!;
const app = new Hono();

app.use(logger(), requestId(), secureHeaders(), cors(), etag(), timeout(5000), bodyLimit({ maxSize: 1000 }));
app.post("/token", basicAuth({ username: "zoe", password: secret }), async (c) => c.text(await sign({ sub: "Zoë" }, secret, "HS256")));
app.get("/anonymous", async (c) => c.json(await object<Target>("target", "a").identify()));
app.get("/abandon", async (c) => {
  const sleep = (key: string, options: GatewayObjectOptions) => object<Target>("target", key, options).sleep(3000).catch((error) => [error.name, error.code]);
  return c.json(await Promise.all([sleep("aborted", { signal: AbortSignal.timeout(50) }), sleep("late", { timeout: 50 })]));
});

app.use(jwt({ secret, alg: "HS256" }));
app.post("/add", async (c) => {
  const target = object<Target>("target", await c.req.text(), { subject: c.get("jwtPayload").sub });
  const count = await target.add.with({ idempotencyKey: c.req.header("idempotency-key") })();
  return c.json({ count, ...(await target.identify()) });
});
app.get("/socket", (c) => forward(c.req.raw, "target", c.req.query("key")!, { subject: c.get("jwtPayload").sub }));
app.get("/feed", (c) => forward(c.req.raw, "target", "feed", { method: "echo", args: ["a b"] }));

export default app;
