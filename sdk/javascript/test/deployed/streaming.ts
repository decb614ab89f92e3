// An HTTP component that streams. The header `other` is the other host's origin.

import { serveFetch } from "@shardloom/guest/fetch";
import { bucket, Response as SdkResponse } from "@shardloom/guest/http";

const HALF = "😀".slice(0, 1);
const bytes = (text: string) => new TextEncoder().encode(text);

export default serveFetch(async (request: Request, env, context) => {
  const path = new URL(request.url).pathname.replace("/key", "");
  if (path === "/mirror") return new Response(request.body, { headers: { connection: "keep-alive" } });
  if (path === "/unread") {
    setTimeout(() => {}, 600_000);
    return new Response(String((await fetch(`${request.headers.get("other")}/endless`)).status));
  }
  if (path === "/later") {
    const later = new Promise((resolve) => setTimeout(resolve, 20)).then(() => bucket("").set(HALF, `${env.TONE} ${HALF}`));
    context.waitUntil(later);
    return new Response(null, { status: 204 });
  }
  if (path === "/busy") {
    context.waitUntil(new Promise((resolve) => setTimeout(resolve, 600_000)));
    return new Response(request.body ?? "x".repeat(1_000_000));
  }
  if (path === "/stored") return new Response(bucket("").getText(HALF));
  if (path === "/header") return new SdkResponse("", { headers: { [HALF]: "" } });
  if (path === "/failing") {
    const start = (output: ReadableStreamDefaultController) => {
      output.enqueue(bytes("half"));
      setTimeout(() => output.error(new Error("the source failed")), 20);
    };
    return new Response(new ReadableStream({ start }));
  }
  return fetch(`${request.headers.get("other")}${path}`);
});
