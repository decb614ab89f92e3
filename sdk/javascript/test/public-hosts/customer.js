// A customer's server. It redirects `/?to=URL`, and echoes any other request. It prints a line when it is ready.

import { createServer } from "node:http";
import { text } from "node:stream/consumers";

const server = createServer(async (request, response) => {
  const { hostname, searchParams } = new URL(request.url ?? "/", `http://${request.headers.host}`);
  const location = searchParams.get("to");
  if (location !== null) response.writeHead(307, { location });
  response.end(`${hostname} received ${request.method} ${await text(request)}`.trim());
});
server.listen(80, "0.0.0.0", () => console.log("ready"));
