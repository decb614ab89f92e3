// Delivers one event to an organisation's URL, signed in the format of Standard Webhooks. Each key is an event's ID.

import { type Step, StepError, Workflow } from "@shardloom/guest/workflow";

import type Org from "../org/handler.ts";

/** The pauses double from two seconds to an hour, so the last attempt is about a day after the first. */
const RETRIES = { retries: 34, backoff: "2s", maxBackoff: "1h", timeout: "15s" };

export interface WebhookEvent {
  type: string;
  timestamp: string;
  data: Record<string, string | number>;
}

export default class Webhook extends Workflow {
  static override retention = "7d";

  async run(step: Step, org: string, event: WebhookEvent) {
    try {
      await step.do("post", RETRIES, () => this.post(org, JSON.stringify(event)));
      return "delivered";
    } catch (error) {
      // A customer's outage is not a failure of this application.
      if (error instanceof StepError) return `undeliverable: ${error.reason}`;
      throw error;
    }
  }

  private async post(org: string, body: string): Promise<void> {
    // Each attempt reads the endpoint, so a corrected URL applies to the pending events.
    const { url, secret } = this.query<Org>("org", org).webhook()!;
    const timestamp = String(Math.floor(Date.now() / 1000));
    const headers = {
      "content-type": "application/json",
      "webhook-id": this.key,
      "webhook-timestamp": timestamp,
      "webhook-signature": `v1,${await sign(secret, `${this.key}.${timestamp}.${body}`)}`,
    };
    const response = await fetch(url, { method: "POST", headers, body, redirect: "manual" });
    await response.body?.cancel();
    if (!response.ok) throw new Error(`the receiver returned ${response.status}`);
  }
}

async function sign(secret: string, text: string): Promise<string> {
  const bytes = Uint8Array.from(atob(secret.slice("whsec_".length)), (character) => character.charCodeAt(0));
  const key = await crypto.subtle.importKey("raw", bytes, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  return btoa(String.fromCharCode(...new Uint8Array(await crypto.subtle.sign("HMAC", key, new TextEncoder().encode(text)))));
}
