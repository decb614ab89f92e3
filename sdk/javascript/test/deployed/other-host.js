// The other host of `cluster.test.js`: it listens at the address that it is given, and prints its port.

import { createServer } from "node:http";
import { text } from "node:stream/consumers";

const server = createServer(async (request, response) => {
  const { method, url, headers } = request;
  if (url === "/silent") return;
  const body = await text(request);
  if (url === "/endless") return response.write("first");
  if (url === "/moved") return response.writeHead(303, { location: "/echo?from=moved" }).end();
  if (url === "/large") return response.end("x".repeat(300_000));
  if (url === "/huge") return response.end(Buffer.alloc(20_000_000));
  if (url === "/broken") return response.writeHead(200, { "content-length": 100 }).write("half", () => setTimeout(() => response.destroy(), 100));
  response.writeHead(201, { "content-type": "application/json" });
  response.end(JSON.stringify({ method, url, body, type: headers["content-type"], length: headers["content-length"], token: headers.authorization }));
});
server.listen(0, process.argv[2], () => console.log(server.address().port));
