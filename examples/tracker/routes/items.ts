// The routes under /api/orgs/ORG/projects/PROJECT.

import { forward } from "@shardloom/client/gateway";
import { Hono } from "hono";

import type { Summary } from "../project/handler.ts";
import { type App, asUser, jsonOf, project, projectKey } from "./context.ts";

export const items = new Hono<App>();

items.get("/live", (c) => forward(c.req.raw, "project", projectKey(c), { ...asUser(c), method: "list", params: { session: c.var.session.id } }));

items.get("/items", async (c) => c.json(await project(c).list(Number(c.req.query("before")) || Number.MAX_SAFE_INTEGER)));

items.post("/items", async (c) => {
  const { title, body = "" } = await jsonOf<{ title: string; body?: string }>(c);
  // A client that repeats its request with the same key creates one item.
  return c.json(await project(c).create.with({ idempotencyKey: c.req.header("idempotency-key") })(title, body), 201);
});

items.get("/items/:id{[0-9]{1,15}}", async (c) => {
  const item = await project(c).get(Number(c.req.param("id")));
  const { locale, timeZone } = c.var.session;
  return c.json({ ...item, created: new Date(item.createdAt).toLocaleString(locale, { dateStyle: "long", timeStyle: "short", timeZone }) });
});

items.patch("/items/:id{[0-9]{1,15}}", async (c) => {
  const { status } = await jsonOf<Pick<Summary, "status">>(c);
  return c.json(await project(c).setStatus(Number(c.req.param("id")), status));
});
