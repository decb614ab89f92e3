// Shows the login form, or the room that the URL names: /rooms/NAME.

import { joinRoom } from "./chat.ts";
import { element, showError } from "./elements.ts";

/** Returns undefined if the visitor is not logged in. */
async function currentUser(): Promise<string | undefined> {
  const response = await fetch("/api/me");
  if (response.status === 401) return undefined;
  if (!response.ok) throw new Error(await response.text());
  return (await response.json()).user;
}

/** Registers, logs in or logs out, and then reloads the page. */
async function changeSession(action: string, body: object = {}): Promise<void> {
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
    await joinRoom(room, user).catch(showError);
    // The socket also closes after a logout in another tab.
    if (await currentUser()) return;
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
main().catch(showError);
