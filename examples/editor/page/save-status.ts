// Shows whether the user's edits are stored. y-websocket's "synced" covers only the first exchange.

import * as decoding from "lib0/decoding";
import * as encoding from "lib0/encoding";
import type { WebsocketProvider } from "y-websocket";

import { CLOSE_TOO_LARGE, MESSAGE_SAVED } from "../documents/protocol.ts";

/** The node's close code for a message that is too large. A reconnect would send it again. */
const CLOSE_MESSAGE_TOO_LARGE = 1009;

export function showSaveStatus(provider: WebsocketProvider, status: HTMLElement) {
  // Counts of local edits. At most one request for confirmation is in flight.
  let [made, requested, saved] = [0, 0, 0];
  let failure = "";

  function describe() {
    if (failure) return `not saved: ${failure}. Copy your changes, and reload the page.`;
    if (provider.synced) return saved < made ? "saving" : "synced";
    return saved < made ? "connecting, with unsaved changes" : "connecting";
  }

  function update() {
    if (provider.synced && requested === saved && saved < made) {
      requested = made;
      provider.ws?.send(encoding.encode((encoder) => [MESSAGE_SAVED, made].forEach((value) => encoding.writeVarUint(encoder, value))));
    }
    status.textContent = describe();
  }

  // The provider's listener has already sent the edit. Offline edits are sent before `synced` becomes true.
  provider.doc.on("update", (_, origin) => {
    if (origin === provider) return;
    made++;
    update();
  });
  provider.messageHandlers[MESSAGE_SAVED] = (_, decoder) => {
    saved = decoding.readVarUint(decoder);
    update();
  };
  provider.on("sync", update);
  provider.on("connection-close", (event) => {
    requested = saved;
    if (event?.code === CLOSE_TOO_LARGE || event?.code === CLOSE_MESSAGE_TOO_LARGE) {
      failure = "the document is too large";
      provider.shouldConnect = false;
    }
    status.textContent = describe();
  });
  addEventListener("beforeunload", (event) => {
    if (saved < made) event.preventDefault();
  });
}
