// Exercises the documented API outside of any library.

import { WorkerEntrypoint } from "cloudflare:workers";

import { ABORT_CASES } from "./abort.js";
import { CASES, UNSUPPORTED } from "./cases.js";
import { CURSOR_CASES } from "./cursors.js";
import { outcomeOf } from "./probe.js";
import { WEB_CASES } from "./web-cases.js";

/* global FixedLengthStream */

export { Aborter } from "./abort.js";
export { Legacy, Probe } from "./probe.js";
export { Room } from "./room.js";

const GROUPS = { cases: CASES, abort: ABORT_CASES, cursors: CURSOR_CASES, web: WEB_CASES, unsupported: UNSUPPORTED };

/** Sends its second event only after the object has been called. */
function eventsUntilCalled(stub) {
  const { readable, writable } = new TextEncoderStream();
  const writer = writable.getWriter();
  async function send() {
    await writer.write("data: first\n\n");
    while (!(await stub.history).includes("seen")) await new Promise((resolve) => setTimeout(resolve, 10));
    await writer.write("data: second\n\n");
    await writer.close();
  }
  send();
  return new Response(readable, { headers: { "content-type": "text/event-stream" } });
}

export default class extends WorkerEntrypoint {
  async fetch(request) {
    const [, route, name] = new URL(request.url).pathname.split("/");
    if (route === "throw") throw new Error("thrown by the Worker");
    if (route === "redirect" || route === "gzip") return this.env.Probe.getByName(route).fetch(request);
    if (route === "history") return Response.json(await this.env.Probe.getByName("unawaited").history);
    if (route === "unawaited") {
      const stub = this.env.Probe.getByName(route);
      stub.echo("first").then(() => stub.echo("second"));
      return new Response(null, { status: 202 });
    }
    if (route === "own-events") return eventsUntilCalled(this.env.Probe.getByName("own-events"));
    if (route === "seen") return Response.json(await this.env.Probe.getByName("own-events").echo("seen"));
    if (route === "encoded") return new Response(await request.bytes(), { headers: { "content-encoding": name }, encodeBody: request.headers.get("x-encode") });
    if (route === "fixed") return new Response(request.body.pipeThrough(new FixedLengthStream(Number(name))));
    if (route === "aborter") return this.env.Aborter.getByName(name).fetch(request);
    if (route === "stream") {
      const stub = this.env.Probe.getByName(route);
      const failure = await (name === "rpc" ? stub.subscribe() : stub.fetch(request)).then(() => "no error", String);
      return Response.json({ failure, history: await stub.history });
    }
    if (route === "room") {
      const headers = new Headers(request.headers);
      headers.delete("x-role");
      headers.set("x-user", "ada");
      const response = await this.env.Room.getByName(name).fetch(request, { headers });
      return new Response(response.body, response);
    }
    const transcript = {};
    for (const [label, run] of Object.entries(GROUPS[route])) {
      transcript[label] = await outcomeOf(() => run(this.env.Probe.getByName(label), this.env, this.ctx));
    }
    return Response.json(transcript);
  }
}
