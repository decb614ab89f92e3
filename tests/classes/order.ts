// A workflow whose steps write before and after a request that often fails.

import { query } from "@shardloom/guest";
import { type Step, Workflow } from "@shardloom/guest/workflow";

import type Ledger from "./ledger.ts";

const RETRY = { retries: Infinity, backoff: 50, maxBackoff: 200 };

export default class Order extends Workflow {
  async run(step: Step, mock: string, lastStep: string) {
    const request = (name: string) =>
      step.do(name, RETRY, async () => {
        this.state.set(`runs/${name}`, (this.state.get<number>(`runs/${name}`) ?? 0) + 1);
        this.send<Ledger>("ledgers", "orders").tally(`${this.key} ${name}`);
        const response = await fetch(`${mock}/step?${new URLSearchParams({ run: this.key, name, key: step.key })}`);
        const ticket = await response.text();
        if (!response.ok) throw new Error(ticket);
        this.state.set(`tickets/${name}`, ticket);
        return ticket;
      });
    const first = await request("reserve");
    await step.waitFor("approved");
    await step.sleep("pause", 200);
    return { reserve: first, [lastStep]: await request(lastStep) };
  }

  @query writes() {
    return Object.fromEntries([...this.state.list("runs/"), ...this.state.list("tickets/")]);
  }
}
