// The draft, and the messages that the room has not confirmed. They outlast a reload or a change of room.

import type { Post } from "../room/handler.ts";
import { element } from "./elements.ts";

/** Time after which a message counts as unconfirmed. A browser does not report a stalled connection. */
const CONFIRM_MS = 10_000;

export class Outbox {
  /** Set while the room is connected. */
  send: ((post: Post) => void) | undefined;
  #input = element<HTMLInputElement>("message");
  #storageKey: string;
  #entries = new Map<string, { post: Post; row: HTMLElement; timer?: ReturnType<typeof setTimeout> }>();

  constructor(user: string, room: string) {
    this.#storageKey = `outbox/${user}/${room}`;
    const { draft = "", posts = [] } = JSON.parse(sessionStorage.getItem(this.#storageKey) ?? "{}");
    this.#input.value = draft;
    for (const post of posts) this.#add(post);
    this.#input.oninput = () => this.#save();
    element("compose").onsubmit = (event) => {
      event.preventDefault();
      const post = { id: crypto.getRandomValues(new Uint32Array(4)).join("-"), text: this.#input.value };
      this.#input.value = "";
      this.#add(post);
      this.#save();
      this.#send(post.id);
    };
  }

  remove(id: string): void {
    const entry = this.#entries.get(id);
    if (!entry) return;
    clearTimeout(entry.timer);
    entry.row.remove();
    this.#entries.delete(id);
    this.#save();
  }

  /** Marks the messages in flight. Retrying them is safe, because the room stores each ID once. */
  disconnect(reason: string): void {
    this.send = undefined;
    for (const [id, { timer }] of this.#entries) if (timer) this.#markUnconfirmed(id, reason);
  }

  #add(post: Post): void {
    const row = element("outbox").appendChild(document.createElement("li"));
    this.#entries.set(post.id, { post, row });
    this.#markUnconfirmed(post.id);
  }

  #send(id: string): void {
    const entry = this.#entries.get(id);
    if (!entry || !this.send) return;
    entry.row.replaceChildren(`${entry.post.text} (sending…)`);
    entry.timer = setTimeout(() => this.#markUnconfirmed(id), CONFIRM_MS);
    this.send(entry.post);
  }

  #markUnconfirmed(id: string, reason = ""): void {
    const entry = this.#entries.get(id)!;
    clearTimeout(entry.timer);
    delete entry.timer;
    const text = `${entry.post.text} (not confirmed${reason && `: ${reason}`})`;
    entry.row.replaceChildren(text, button("Retry", () => this.#send(id)), button("Discard", () => this.remove(id)));
  }

  #save(): void {
    const posts = Array.from(this.#entries.values(), ({ post }) => post);
    sessionStorage.setItem(this.#storageKey, JSON.stringify({ draft: this.#input.value, posts }));
  }
}

function button(textContent: string, onclick: () => void): HTMLButtonElement {
  return Object.assign(document.createElement("button"), { textContent, onclick });
}
