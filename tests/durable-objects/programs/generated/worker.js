// Routes the generated programs to their interpreters.

import { handleExchange } from "./requests.js";
import { runStubProgram } from "./stubs.js";

export { Responder } from "./requests.js";
export { Room } from "./sockets.js";
export { Left, Right } from "./stubs.js";

export default {
  async fetch(request, env) {
    if (request.headers.has("x-exchange")) return handleExchange(request, request.headers.get("x-exchange"));
    const [, area, name, method] = new URL(request.url).pathname.split("/");
    if (area === "stubs") return Response.json(await runStubProgram(`${name} `, await request.json()));
    const stub = (area === "sockets" ? env.Room : env.Responder).getByName(name);
    if (method === undefined) return stub.fetch(request);
    return Response.json((await stub[method]((await request.json()) ?? undefined)) ?? null);
  },
};
