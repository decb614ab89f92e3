// A room's lines and its message form.

import { Client } from "@shardloom/client";

import type { Line } from "../room/handler.ts";
import { element, showError } from "./elements.ts";

/** Reconnects after a failure. Rejects if the gateway or the room rejects the socket. */
export async function joinRoom(room: string, user: string): Promise<void> {
  const socket = new Client(location.origin).connectGateway(`/api/rooms/${room}`);

  element("compose").onsubmit = (event) => {
    event.preventDefault();
    const input = element<HTMLInputElement>("message");
    socket.send(input.value).catch(showError);
    input.value = "";
  };

  for await (const update of socket) {
    element("status").textContent = update.kind === "close" ? "Disconnected" : `${user} in ${room}`;
    // Each connection starts with the history.
    if (update.kind === "open") element("lines").replaceChildren();
    if (update.kind === "message") showLines(JSON.parse(String(update.data)));
  }
}

function showLines(lines: Line[]): void {
  const list = element("lines");
  for (const { user, text } of lines) {
    // With `innerHTML`, a message could run a script in other users' pages.
    list.appendChild(document.createElement("li")).textContent = `${user}: ${text}`;
  }
  list.scrollTop = list.scrollHeight;
}
