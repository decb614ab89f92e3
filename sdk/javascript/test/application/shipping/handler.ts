import { type Step, Workflow } from "@shardloom/guest/workflow";

import type Stock from "../stock/handler.ts";

export default class Shipping extends Workflow {
  async run(step: Step, url: string) {
    await step.do("notify", { retries: 2, backoff: "1m" }, async () => {
      const { ok, status } = await fetch(url, { method: "POST", body: this.key });
      if (!ok) throw new Error(`status ${status}`);
    });
    await step.sleep("packing", "1h");
    await step.call<Stock>("box", "stock", "acme").take("box");
    return "shipped";
  }
}
