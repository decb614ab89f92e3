// Sends many requests at once.

import { json, serve } from "@shardloom/guest";

export const handler = serve(async (request) => {
  const { url, count } = request.json() as { url: string; count: number };
  return json((await Promise.all(Array.from({ length: count }, async () => (await fetch(url)).json()))).length);
});
