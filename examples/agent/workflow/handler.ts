// Writes an email with a language model, waits for approval, and sends it after a delay in which it can be cancelled.

import { config, type Duration, Failed, query } from "@shardloom/guest";
import { type Step, Workflow } from "@shardloom/guest/workflow";
import OpenAI from "openai";

import type Mailbox from "../mailbox/handler.ts";

/** A part of the draft. A repeated attempt starts again at offset 0. */
export interface Token {
  offset: number;
  text: string;
}

export type AgentStep = Step<{ approved: boolean }>;

/** The HTTP statuses with which the API rejects a request that a retry would not fix. */
const PERMANENT_STATUSES = [400, 401, 403, 404, 422];

export default class Agent extends Workflow<{ token: Token }> {
  async run(step: AgentStep, to: string, prompt: string, delay: Duration = "10s"): Promise<string> {
    const body = await step.do("draft", async () => {
      const draft = await this.complete(step, prompt, (token) => this.hint("token", token));
      this.state.set("draft", draft);
      return draft;
    });

    if ((await step.waitFor("approved", { timeout: "1d" })) !== true) return "not approved";
    await step.sleep("undo window", delay);

    await step.do("send", async () => {
      const subject = await this.complete(step, `Write a subject line for this email:\n${body}`);
      this.send<Mailbox>("mailbox", to).deliver({ subject, body });
    });
    return "sent";
  }

  /** Returns the text to approve, and the number of completions that the run has used. */
  @query draft() {
    return { text: this.state.get<string>("draft") ?? null, completions: this.completions() };
  }

  private completions() {
    return this.state.get<number>("completions") ?? 0;
  }

  private async complete(step: AgentStep, prompt: string, onToken?: (token: Token) => void) {
    // This write commits only if the step succeeds, however often the request is repeated.
    this.state.set("completions", this.completions() + 1);
    // The step does the retrying, so that a backoff survives a failover and does not block the object.
    const openai = new OpenAI({ apiKey: config("OPENAI_API_KEY"), baseURL: config("OPENAI_BASE_URL"), maxRetries: 0 });
    const request = { model: config("MODEL") ?? "mock", messages: [{ role: "user" as const, content: prompt }], stream: true as const };
    const stream = await openai.chat.completions.create(request, { headers: { "idempotency-key": step.key } }).catch((error: unknown) => {
      throw error instanceof OpenAI.APIError && PERMANENT_STATUSES.includes(error.status) ? new Failed(error.message) : error;
    });

    let answer = "";
    for await (const chunk of stream) {
      const text = chunk.choices[0]?.delta.content;
      if (!text) continue;
      onToken?.({ offset: answer.length, text });
      answer += text;
    }
    return answer;
  }
}
