// A later version of `examples/agent`, with a step that the earlier version does not know.

import Agent, { type AgentStep } from "../../../examples/agent/workflow/handler.ts";

export default class NextAgent extends Agent {
  async run(step: AgentStep, to: string, prompt: string, delay?: number | string) {
    await step.do("audit", () => this.state.set("audits", (this.state.get<number>("audits") ?? 0) + 1));
    return `${await super.run(step, to, prompt, delay)} by the next version`;
  }
}
