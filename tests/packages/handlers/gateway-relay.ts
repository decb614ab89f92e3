// The smallest Hono gateway that calls an object.

import { Hono } from "hono";

import { object } from "../../../sdk/client-javascript/gateway.js";

interface Counter {
  add(): number;
}

export default new Hono().post("/v1/call/target/:key", async (c) => c.json(await object<Counter>("target", c.req.param("key")).add()));
