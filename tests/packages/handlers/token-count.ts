// Reads a model's server-sent events.

import { call, Durable } from "@shardloom/guest";

export default class TokenCount extends Durable {
  @call async count(url: string): Promise<number> {
    const reader = (await fetch(url)).body!.getReader();
    const decoder = new TextDecoder();
    const tokens: string[] = [];
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const events = (rest + decoder.decode(chunk.value, { stream: true })).split("\n\n");
      rest = events.pop() ?? "";
      for (const event of events) tokens.push(JSON.parse(event.slice("data: ".length)).choices[0].delta.content);
    }
    return tokens.length;
  }
}
