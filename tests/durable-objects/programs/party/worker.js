// A chat on PartyServer, with and without hibernation, and a Yjs document.

import { Server, getServerByName, routePartykitRequest } from "partyserver";
import { YServer } from "y-partyserver";
import * as Y from "yjs";

export class Awake extends Server {
  onStart() {
    this.sql`CREATE TABLE IF NOT EXISTS lines (text)`;
  }

  getConnectionTags(_, { request }) {
    return [request.headers.get("x-team")];
  }

  onConnect(connection) {
    connection.setState({ sent: 0 });
    connection.send(JSON.stringify({ room: this.name, uri: connection.uri, tags: connection.tags }));
  }

  onMessage(connection, message) {
    if (typeof message !== "string") return this.broadcast(message, [connection.id]);
    connection.setState(({ sent }) => ({ sent: sent + 1 }));
    this.sql`INSERT INTO lines VALUES (${message})`;
    this.broadcast(`${connection.id}: ${message}`, [connection.id]);
  }

  onClose(connection, code) {
    this.broadcast(JSON.stringify({ left: connection.id, state: connection.state, uri: connection.uri, code }), [connection.id]);
  }

  onRequest() {
    return Response.json({ lines: this.sql`SELECT * FROM lines`, team: [...this.getConnections("red")].map(({ id }) => id) });
  }
}

export class Hibernating extends Awake {
  static options = { hibernate: true };
}

export class Document extends YServer {
  static options = { hibernate: true };
  /** Long enough for a test to inject its fault over ten seconds before the save, so that no flush runs it. */
  static callbackOptions = { debounceWait: 25_000, debounceMaxWait: 25_000 };

  async onLoad() {
    const update = await this.ctx.storage.get("update");
    if (update) Y.applyUpdate(this.document, update);
  }

  async onSave() {
    await this.ctx.storage.put({ update: Y.encodeStateAsUpdate(this.document), text: this.document.getText().toString() });
  }

  async savedText() {
    return (await this.ctx.storage.get("text")) ?? "";
  }
}

/** A document with the library's default debounce. */
export class Draft extends Document {
  static callbackOptions = {};
}

export default {
  async fetch(request, env) {
    const response = await routePartykitRequest(request, env, { onBeforeConnect: ({ headers }) => headers.set("x-team", "red") });
    if (response) return response;
    const { searchParams } = new URL(request.url);
    const document = await getServerByName(searchParams.has("draft") ? env.Draft : env.Document, searchParams.get("saved"));
    return Response.json(await document.savedText());
  },
};
