// The gateway, which connects the page's WebSocket to a room. `env` holds the configuration from shardloom.toml.

import { forward } from "@shardloom/client/gateway";

export default {
  /**
   * @param {Request} request
   * @param {{ ROOMS: string }} env
   */
  fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname !== "/socket") return new Response("Not found", { status: 404 });
    const room = searchParams.get("room") || "lobby";
    return forward(request, env.ROOMS, room, { params: { name: searchParams.get("name") } });
  },
};
