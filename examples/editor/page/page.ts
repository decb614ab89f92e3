// CodeMirror on the unmodified y-websocket client. The page has no Shardloom code.

import { basicSetup, EditorView } from "codemirror";
import { keymap } from "@codemirror/view";
import { yCollab, yUndoManagerKeymap } from "y-codemirror.next";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";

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

const status = document.getElementById("status")!;
provider.on("status", (event) => (status.textContent = event.status));
provider.on("sync", (isSynced) => isSynced && (status.textContent = "synced"));
provider.on("closed", ({ reason }) => (status.textContent = `not saved: ${reason}`));

const hue = doc.clientID % 360;
provider.awareness.setLocalStateField("user", {
  name: params.get("name") ?? `guest ${hue}`,
  color: `hsl(${hue} 70% 40%)`,
  colorLight: `hsl(${hue} 70% 40% / 20%)`,
});

new EditorView({
  parent: document.querySelector("main")!,
  // The first keymap wins, so undo reverts only this user's edits.
  extensions: [keymap.of(yUndoManagerKeymap), basicSetup, yCollab(text, provider.awareness)],
}).focus();
