// The gateway, which connects the page's WebSocket to a document.

import { forward } from "@shardloom/client/gateway";

export default {
  fetch(request: Request): Response {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname !== "/socket") return new Response("Not found", { status: 404 });
    return forward(request, "documents", searchParams.get("document") || "notes");
  },
};
