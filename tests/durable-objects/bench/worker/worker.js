// The programs of the benchmark. The first segment of the path selects one, and the second names an object.

/* global WebSocketPair */

import { DurableObject } from "cloudflare:workers";
import { Hono } from "hono";
import { getCookie } from "hono/cookie";
import { cors } from "hono/cors";
import { secureHeaders } from "hono/secure-headers";
import { AutoRouter } from "itty-router";
import { z } from "zod";

export class Tenant extends DurableObject {
  async add() {
    const count = ((await this.ctx.storage.get("count")) ?? 0) + 1;
    await this.ctx.storage.put("count", count);
    return count;
  }

  async peek() {
    return (await this.ctx.storage.get("count")) ?? 0;
  }

  relay(name) {
    return this.env.Tenant.getByName(`${name}-inner`).add();
  }

  rows() {
    const { sql } = this.ctx.storage;
    if (!this.hasRows) {
      sql.exec("CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY, title TEXT, price REAL)");
      for (let id = 0; id < 50; id++) sql.exec("INSERT OR IGNORE INTO items VALUES (?, ?, ?)", id, `Item number ${id}`, id * 1.25);
      this.hasRows = true;
    }
    return sql.exec("SELECT * FROM items ORDER BY id").toArray();
  }

  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    server.serializeAttachment({ user: "ada" });
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket, message) {
    socket.send(JSON.stringify({ ...JSON.parse(message), ...socket.deserializeAttachment() }));
  }
}

const Order = z.object({ customer: z.string().min(1), items: z.array(z.object({ sku: z.string(), count: z.number().int().positive() })) });

const hono = new Hono().use(cors(), secureHeaders());
hono.post("/hono/:name", async (c) => c.json({ visitor: getCookie(c, "visitor"), order: Order.parse(await c.req.json()) }));

const itty = AutoRouter().get("/itty/:name", ({ name, query }) => ({ name, page: query.page }));

const PROGRAMS = {
  text: () => new Response("Hello, world!"),
  itty: (request) => itty.fetch(request),
  hono: (request) => hono.fetch(request),
  json: async (request) => Response.json((await request.json()).filter((item) => item.count > 1)),
  form: async (request) => Response.json(Object.fromEntries(await request.formData())),
  write: async (_, tenant) => Response.json(await tenant().add()),
  read: async (_, tenant) => Response.json(await tenant().peek()),
  relay: async (request, tenant) => Response.json(await tenant().relay(new URL(request.url).pathname)),
  rows: async (_, tenant) => Response.json(await tenant().rows()),
  socket: (request, tenant) => tenant().fetch(request),
};

export default {
  fetch(request, env) {
    const [, program, name] = new URL(request.url).pathname.split("/");
    return PROGRAMS[program](request, () => env.Tenant.getByName(name));
  },
};
