// A TCP proxy that fails over: each connection goes to the first node that takes it.

import { once } from "node:events";
import { connect, createServer } from "node:net";

/** @import { AddressInfo, Socket } from 'node:net' */

/**
 * Starts one.
 *
 * @param {string[]} urls of nodes, in the order in which they are tried
 */
export async function proxy(urls) {
  /** @type {Set<Socket>} */
  const clients = new Set();
  const server = createServer({ noDelay: true }, async (client) => {
    clients.add(client);
    client.on("error", () => client.destroy()).on("close", () => clients.delete(client));
    const node = await firstOf(urls);
    if (!node || client.destroyed) return [node, client].forEach((socket) => socket?.destroy());
    node.on("error", () => client.destroy());
    client.on("close", () => node.destroy());
    client.pipe(node).pipe(client);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    url: `http://127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}`,
    close() {
      server.close();
      for (const client of clients) client.destroy();
    },
  };
}

/** A connection to the first of them that takes one. */
async function firstOf(/** @type {string[]} */ urls) {
  for (const { hostname, port } of urls.map((url) => new URL(url))) {
    const socket = connect({ host: hostname, port: Number(port), noDelay: true });
    try {
      await once(socket, "connect");
      return socket;
    } catch {
      socket.destroy();
    }
  }
  return undefined;
}
