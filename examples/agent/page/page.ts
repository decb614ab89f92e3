// The chat's page. The URL parameters `nodes` and `chat` select the cluster and the conversation.

import { Client, TextAssembler } from "@shardloom/client";
import type Chat from "../chat/handler.ts";
import type { ClientMessage, Entry, ServerMessage } from "../chat/handler.ts";

const find = <T extends HTMLElement>(selector: string) => document.querySelector(selector) as T;
const params = new URLSearchParams(location.search);
const chat = new Client((params.get("nodes") ?? location.origin).split(",")).object<Chat>("chat", params.get("chat") ?? "first");
const socket = chat.$connect({ onBreak: showBreak });
const question = find<HTMLInputElement>("input");
/** The question in flight, and the history before it. It stays in the input until the history has it. */
let pending: { text: string; before: string } | undefined;
let entries: Entry[] = [];
let answer = new TextAssembler();
/** Set while the socket's `onConnect` has not run. */
let feed: ReturnType<typeof chat.history.subscribe> | undefined;

function show(message: ServerMessage) {
  if ("part" in message) answer.add(message.part);
  else showHistory(message.history);
  find("output").textContent = answer.text;
}

function showHistory(history: Entry[]) {
  const itemOf = ({ role, content, note }: Entry) => Object.assign(document.createElement("li"), { className: role, textContent: note ? `${content} (${note})` : content });
  find("ol").replaceChildren(...history.map(itemOf));
  const isAnswering = history.at(-1)?.role === "user";
  find<HTMLButtonElement>("#ask").disabled = isAnswering;
  find<HTMLButtonElement>("#stop").disabled = !isAnswering;
  answer = new TextAssembler();
  entries = history;
  confirmQuestion();
}

function confirmQuestion() {
  const last = entries.findLast(({ role }) => role === "user");
  if (!pending || !last || JSON.stringify(entries) === pending.before) return;
  if (last.content !== (last.note ? pending.text.slice(0, last.content.length) : pending.text)) return;
  if (question.value === pending.text) question.value = "";
  pending = undefined;
}

function showBreak() {
  find<HTMLButtonElement>("#ask").disabled = true;
  showError("Reconnecting…");
}

function showError(error: unknown) {
  find("[role=alert]").textContent = String(error);
}

const send = (message: ClientMessage) => socket.send(JSON.stringify(message)).catch(showError);

async function catchUp() {
  feed?.close();
  for await (const update of (feed = chat.history.subscribe())) show(update.kind === "state" ? { history: update.data } : { part: update.data });
}

async function listen() {
  for await (const update of socket) {
    if (update.kind === "open") {
      showError("");
      catchUp().catch(showError);
    }
    if (update.kind !== "message") continue;
    feed?.close();
    feed = undefined;
    show(JSON.parse(String(update.data)));
  }
}

find("form").addEventListener("submit", (event) => {
  event.preventDefault();
  pending = { text: question.value, before: JSON.stringify(entries) };
  find<HTMLButtonElement>("#ask").disabled = true;
  showError("");
  send({ ask: pending.text });
});
find("#stop").addEventListener("click", () => (feed ? chat.stop(answer.text).catch(showError) : send({ stop: answer.text })));
listen().catch(showError);
