// A conversation with a language model. Questions, tokens and the request to stop all use one WebSocket.

import { call, config, Durable, internal, Invalid, query, type Socket } from "@shardloom/guest";
import { type TextPart, TextStream } from "@shardloom/guest/stream";
import OpenAI from "openai";

export interface Entry {
  role: "user" | "assistant";
  content: string;
  /** The reason why an answer is incomplete. */
  note?: string;
}

export type ClientMessage = { ask: string } | { stop: string };
export type ServerMessage = { history: Entry[] } | { part: TextPart };

/** The history is sent as one message, so its size is limited. */
const ENTRIES_MAX = 20;
const CONTENT_LENGTH_MAX = 8000;

function parse(data: string | Uint8Array): { ask?: unknown; stop?: unknown } {
  try {
    return Object(JSON.parse(String(data)));
  } catch {
    return {};
  }
}

export default class Chat extends Durable<{ part: TextPart }> {
  static settings = { timeout: "10m", limits: { deadline_ms: 30_000 } };

  /** `onConnect` waits for a running answer, so a late client subscribes to this query meanwhile. */
  @query({ events: ["part"] }) history() {
    return this.state.get<Entry[]>("history") ?? [];
  }

  onConnect(): ServerMessage {
    return { history: this.history() };
  }

  isInterrupt(_: Socket, data: string | Uint8Array) {
    return typeof parse(data).stop === "string";
  }

  onMessage(_: Socket, data: string | Uint8Array) {
    const { ask, stop } = parse(data);
    if (typeof stop === "string") return this.stop(stop);
    if (typeof ask !== "string") throw new Invalid('a message is {"ask": QUESTION} or {"stop": TEXT}');
    this.append({ role: "user", content: ask });
    // The answer runs in a timer, which a stop can cancel.
    this.timer("answer", 0).answer();
  }

  /** An aborted call stores nothing, so the client sends the text that it has received. */
  @call({ interrupts: true }) stop(text: string) {
    if (this.timers.cancel("answer")) this.append({ role: "assistant", content: String(text), note: "stopped" });
  }

  @internal private async answer() {
    const stream = new TextStream((part) => {
      this.sockets.hint({ part });
      this.hint("part", part);
    });
    const openai = new OpenAI({ apiKey: config("OPENAI_API_KEY"), baseURL: config("OPENAI_BASE_URL") });
    const messages = this.history().map(({ role, content }) => ({ role, content }));
    let note: string | undefined;
    try {
      const chunks = await openai.chat.completions.create({ model: config("MODEL") ?? "mock", messages, stream: true });
      for await (const chunk of chunks) stream.write(chunk.choices[0]?.delta.content ?? "");
    } catch (error) {
      console.error(error);
      note = "the model failed";
    }
    this.append({ role: "assistant", content: stream.close(), note });
  }

  private append(entry: Entry) {
    const stored = entry.content.length > CONTENT_LENGTH_MAX ? { ...entry, content: entry.content.slice(0, CONTENT_LENGTH_MAX), note: "shortened" } : entry;
    const history = [...this.history(), stored].slice(-ENTRIES_MAX);
    this.state.set("history", history);
    this.sockets.broadcast({ history });
  }
}
