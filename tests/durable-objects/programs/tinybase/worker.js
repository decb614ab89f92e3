// A TinyBase synchronization server that persists its store in SQL.

import { createMergeableStore } from "tinybase";
import { createDurableObjectSqlStoragePersister } from "tinybase/persisters/persister-durable-object-sql-storage";
import { WsServerDurableObject, getWsServerDurableObjectFetch } from "tinybase/synchronizers/synchronizer-ws-server-durable-object";

export class Stores extends WsServerDurableObject {
  createPersister() {
    return createDurableObjectSqlStoragePersister(createMergeableStore(), this.ctx.storage.sql);
  }

  async status() {
    const persister = await this.createPersister().load();
    return { clients: this.getClientIds().length, saved: JSON.parse(persister.getStore().getTablesJson()) };
  }
}

const connect = getWsServerDurableObjectFetch("Stores");

export default {
  async fetch(request, env) {
    const name = new URL(request.url).searchParams.get("status");
    return name ? Response.json(await env.Stores.getByName(name).status()) : connect(request, env);
  },
};
