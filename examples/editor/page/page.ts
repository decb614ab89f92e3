// CodeMirror on the unmodified y-websocket client.

import { basicSetup, EditorView } from "codemirror";
import { EditorState } from "@codemirror/state";
import { keymap } from "@codemirror/view";
import { yCollab, yUndoManagerKeymap } from "y-codemirror.next";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";

import { DOCUMENT_BYTES_MAX } from "../documents/protocol.ts";
import { showSaveStatus } from "./save-status.ts";

const params = new URLSearchParams(location.search);
const servers = (params.get("nodes") ?? location.origin).split(",").map((node) => node.replace(/^http/, "ws"));

const doc = new Y.Doc();
const text = doc.getText();
// Tabs of one browser would otherwise sync with each other directly, even while the cluster is down.
const provider = new WebsocketProvider(servers[0], "socket", doc, { disableBc: true, params: { document: params.get("document") ?? "" } });

// Without a proxy in front of the cluster, the page itself must move to another node.
provider.on("connection-close", () => {
  provider.serverUrl = servers[(servers.indexOf(provider.serverUrl) + 1) % servers.length];
});

showSaveStatus(provider, document.getElementById("status")!);

// Rejects a paste that the object could not store. The text stays in the clipboard.
const sizeLimit = EditorState.changeFilter.of((change) => {
  if (!change.docChanged || !change.isUserEvent("input")) return true;
  // A UTF-16 code unit takes at most three bytes.
  const fits = change.newDoc.length * 3 <= DOCUMENT_BYTES_MAX || new Blob([change.newDoc.toString()]).size <= DOCUMENT_BYTES_MAX;
  document.getElementById("error")!.textContent = fits ? "" : `Not inserted: a document can have at most ${DOCUMENT_BYTES_MAX >> 20} MiB.`;
  return fits;
});

const hue = doc.clientID % 360;
provider.awareness.setLocalStateField("user", {
  name: params.get("name") ?? `guest ${hue}`,
  color: `hsl(${hue} 70% 40%)`,
  colorLight: `hsl(${hue} 70% 40% / 20%)`,
});

new EditorView({
  parent: document.querySelector("main")!,
  // The first keymap wins, so undo reverts only this user's edits.
  extensions: [keymap.of(yUndoManagerKeymap), basicSetup, sizeLimit, yCollab(text, provider.awareness)],
}).focus();
