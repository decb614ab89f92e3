// Shows the login form, or the room that the URL names: /rooms/NAME.

import { joinRoom } from "./chat.ts";
import { element, showError } from "./elements.ts";
import { Outbox } from "./outbox.ts";

const RETRY_MS = 1000;

/** Returns undefined if the visitor is not logged in. Retries until the server answers. */
async function currentUser(): Promise<string | undefined> {
  for (let hasFailed = false; ; hasFailed = true) {
    // After Back, the browser would otherwise reuse the response from before a logout.
    const response = await fetch("/api/me", { cache: "no-store" }).catch(() => undefined);
    if (response?.ok || response?.status === 401) {
      if (hasFailed) showError();
      return response.ok ? (await response.json()).user : undefined;
    }
    showError(new Error("The server is unavailable. Retrying…"));
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** Registers, logs in or logs out, and then reloads the page. */
async function changeSession(action: string, body: object = {}): Promise<void> {
  showError();
  const headers = { "content-type": "application/json" };
  const response = await fetch(`/api/${action}`, { method: "POST", headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  location.reload();
}

async function main(): Promise<void> {
  const user = await currentUser();
  if (user) {
    element("chat").hidden = false;
    const room = location.pathname.match(/^\/rooms\/([^/]+)/)?.[1] ?? "lobby";
    const outbox = new Outbox(user, room);
    // The room closes the socket if it rejects a message, and after a logout in another tab.
    for (;;) {
      const wasAdmitted = await joinRoom(room, user, outbox);
      if (!(await currentUser())) break;
      if (!wasAdmitted) return;
    }
  }
  element("chat").hidden = true;
  element("login").hidden = false;
}

element("login").onsubmit = (event) => {
  event.preventDefault();
  const credentials = Object.fromEntries(new FormData(element<HTMLFormElement>("login")));
  changeSession(event.submitter?.getAttribute("value") ?? "login", credentials).catch(showError);
};
element("logout").onclick = () => changeSession("logout").catch(showError);
// Back can restore a page from before a logout.
addEventListener("pageshow", ({ persisted }) => {
  if (!persisted) return;
  element("chat").hidden = true;
  location.reload();
});
main().catch(showError);
