// Reports what depends on the bundler and on the runtime's name.

import { DurableObject } from "cloudflare:workers";
import { Hono } from "hono";
import { env, getRuntimeKey } from "hono/adapter";

import unnamed, { NotFound as OtherNotFound, Room as OtherRoom, format as otherFormat, parse as otherParse } from "./library.js";

class NotFound extends Error {
  static instance = () => new NotFound();
  name = this.constructor.name;
}

function parse() {}

const format = () => {};

function describe() {
  function parse() {}
  const { local = () => {} } = {};
  const functions = [parse, otherParse, format, otherFormat, Room, OtherRoom, unnamed, local, NotFound.instance, { key: async () => {} }.key];
  const { userAgent, hardwareConcurrency, language, languages } = navigator;
  return {
    errors: [NotFound.instance().name, new OtherNotFound().name],
    functions: functions.map(({ name }) => name),
    builtIn: [new Headers(), new URL("http://a/"), new Request("http://a/")].map((value) => value.constructor.name),
    navigator: { userAgent, hardwareConcurrency, language, languages },
  };
}

export class Room extends DurableObject {
  describe() {
    return describe();
  }
}

export default new Hono()
  .get("/names", async (c) => c.json({ worker: describe(), object: await c.env.ROOMS.getByName("a").describe(), shadowed: parse.name }))
  .get("/env", (c) => c.json({ runtime: getRuntimeKey(), greeting: env(c).GREETING }));
