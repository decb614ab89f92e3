// A room's connection and its lines.

import { Client } from "@shardloom/client";

import type { Line, Update } from "../room/handler.ts";
import { element, showError, showStatus } from "./elements.ts";
import type { Outbox } from "./outbox.ts";

/** Reconnects after a network failure. After the final close, returns whether the room was joined. */
export async function joinRoom(room: string, user: string, outbox: Outbox): Promise<boolean> {
  const onBreak = () => showStatus("Reconnecting…");
  const socket = new Client(location.origin).connectGateway(`/api/rooms/${room}`, { onBreak });
  let hasJoined = false;
  try {
    for await (const event of socket) {
      if (event.kind === "close") outbox.disconnect(event.reason);
      if (event.kind !== "message") continue;
      const { welcome, lines = [], stored }: Update = JSON.parse(String(event.data));
      if (welcome) {
        if (welcome !== user) {
          // Another page of this browser has logged in as someone else.
          location.reload();
          return false;
        }
        hasJoined = true;
        showStatus(`${user} in ${room}`);
        showError();
        element("lines").replaceChildren();
        // A message that cannot be sent stays in the outbox.
        outbox.send = (post) => void socket.send(JSON.stringify(post)).catch(() => {});
      }
      showLines(lines);
      for (const { id } of lines) outbox.remove(id);
      if (stored) outbox.remove(stored);
    }
  } catch (error) {
    showStatus("Not connected");
    showError(error as Error);
  }
  return hasJoined;
}

function showLines(lines: Line[]): void {
  const list = element("lines");
  for (const { user, text } of lines) {
    // With `innerHTML`, a message could run a script in other users' pages.
    list.appendChild(document.createElement("li")).textContent = `${user}: ${text}`;
  }
  list.scrollTop = list.scrollHeight;
}
