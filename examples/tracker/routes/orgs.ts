// The routes under /api/orgs/ORG.

import { object } from "@shardloom/client/gateway";
import { Hono } from "hono";

import type Search from "../search/handler.ts";
import { type App, asUser, jsonOf, org, orgKey } from "./context.ts";

export const orgs = new Hono<App>();

orgs.get("/", async (c) => c.json(await org(c).overview()));
orgs.put("/", (c) => org(c).create().then(() => c.body(null, 204)));
orgs.put("/members/:user", (c) => org(c).addMember(c.req.param("user")).then(() => c.body(null, 204)));
orgs.delete("/members/:user", (c) => org(c).removeMember(c.req.param("user")).then(() => c.body(null, 204)));
orgs.put("/projects/:project", (c) => org(c).addProject(c.req.param("project")).then(() => c.body(null, 204)));

orgs.put("/webhook", async (c) => {
  const { url } = await jsonOf<{ url: string }>(c);
  return c.json(await org(c).setWebhook(url));
});

orgs.get("/search", async (c) => c.json(await object<Search>("search", orgKey(c), asUser(c)).find(c.req.query("q") ?? "")));
