// A Yjs document that speaks the y-websocket protocol. Each key is one document.

import { Durable, query, type Socket } from "@shardloom/guest";
import * as decoding from "lib0/decoding";
import * as encoding from "lib0/encoding";
import * as sync from "y-protocols/sync";

import { StoredDocument } from "./document.ts";
import { awarenessMessage, MESSAGE_AWARENESS, type Presence, readPresences } from "./presence.ts";
import { CLOSE_TOO_LARGE, MESSAGE_SAVED } from "./protocol.ts";

const MESSAGE_SYNC = 0;
/** The limit of `socket.data`. */
const PRESENCE_BYTES_MAX = 2048;

type EditorSocket = Socket<Presence | undefined>;

export default class Editor extends Durable {
  // Loading or compacting a large document takes more than the default second of CPU time.
  static settings = { resident: true, limits: { deadline_ms: 10_000, memory_bytes: 256 << 20 } };

  #document: StoredDocument | undefined;

  /** Loads on first use, so that `authorize` and cursor moves do not pay for it. */
  private get document() {
    return (this.#document ??= new StoredDocument(this.state));
  }

  @query text() {
    return this.document.doc.getText().toString();
  }

  /** Sends the cursors, and asks for the edits that the client made while it was offline. */
  onConnect(socket: EditorSocket) {
    const presences = this.sockets.list<Presence | undefined>().flatMap(({ data }) => data ?? []);
    socket.send(awarenessMessage(presences));
    return syncMessage((encoder) => sync.writeSyncStep1(encoder, this.document.doc));
  }

  /** An error, such as one from a malformed update, rolls the call back and drops the document from memory. */
  onMessage(socket: EditorSocket, data: string | Uint8Array) {
    if (typeof data === "string") throw new TypeError("the y-websocket protocol has only binary messages");
    const decoder = decoding.createDecoder(data);
    const type = decoding.readVarUint(decoder);
    if (type === MESSAGE_AWARENESS) return this.updatePresence(socket, readPresences(decoder));
    // A socket's messages run in order, and a result is sent only after all earlier writes have committed.
    if (type === MESSAGE_SAVED) return data;
    if (type !== MESSAGE_SYNC) return;
    if (decoding.readVarUint(decoder) === sync.messageYjsSyncStep1) {
      return syncMessage((encoder) => sync.readSyncStep1(decoder, encoder, this.document.doc));
    }
    this.edit(socket, decoding.readVarUint8Array(decoder));
  }

  onClose({ data: presence }: EditorSocket) {
    if (presence) this.sockets.broadcast(awarenessMessage([{ ...presence, state: null }]));
  }

  /** The update and its broadcast commit together, so an edit that another user has seen is never lost. */
  private edit(socket: EditorSocket, update: Uint8Array) {
    if (this.document.apply(update)) {
      this.sockets.broadcast(syncMessage((encoder) => sync.writeUpdate(encoder, update)), { except: socket });
    } else {
      // This call commits the close, so the node keeps the memory, which has the rejected update.
      this.#document = undefined;
      socket.close(CLOSE_TOO_LARGE, "the document is too large");
    }
  }

  /** A client announces itself first. Later it also echoes the other clients, and those entries are ignored. */
  private updatePresence(socket: EditorSocket, presences: Presence[]) {
    const known = socket.data;
    const own = presences.find(({ client }) => !known || client === known.client);
    if (!own || (known && own.clock <= known.clock && own.state !== null)) return;
    const fits = new TextEncoder().encode(JSON.stringify(own)).length <= PRESENCE_BYTES_MAX;
    socket.data = fits ? own : { ...own, state: null };
    // The sender is included. It renews its presence every 15 s, and reconnects if it receives nothing for 30 s.
    this.sockets.broadcast(awarenessMessage([own]));
  }
}

function syncMessage(write: (encoder: encoding.Encoder) => void): Uint8Array {
  return encoding.encode((encoder) => {
    encoding.writeVarUint(encoder, MESSAGE_SYNC);
    write(encoder);
  });
}
