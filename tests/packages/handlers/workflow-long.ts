// A workflow with the default settings that runs a list of actions, and adds each action's position to a sum.

import { call, internal, query } from "@shardloom/guest";
import { type Step, Workflow } from "@shardloom/guest/workflow";

type Action = "do" | "all" | "wait" | "flaky" | "retries" | "calls";

/** The executions of `run` on this instance, by key. */
const replays = new Map<string, number>();

export default class Long extends Workflow {
  /** Only `run` changes it, so other methods must find it empty. */
  position?: number;

  async run(step: Step, actions: Action[]) {
    replays.set(this.key, (replays.get(this.key) ?? 0) + 1);
    const results = [];
    for (const [position, action] of actions.entries()) {
      this.position = position;
      // A failed attempt has emptied the list, so its retry needs a replay.
      const amounts = [position];
      const next = () => (action === "flaky" ? (amounts.pop() ?? NaN) : position);
      const add = () => step.do("add", { backoff: 1 }, () => this.add(next(), action === "flaky" && step.attempt === 1));
      if (action === "wait") results.push(await step.waitFor("next"));
      else if (action === "all") results.push(await Promise.all([add(), add().then(add), add()]));
      else if (action === "retries") results.push(await this.retries(step, position));
      else if (action === "calls") results.push(await Promise.all(Array.from({ length: 200 }, (_, index) => step.call("echo", "long", `${this.key}-${index}`).echo(index))));
      else results.push(await add());
    }
    return { results, replays: await step.do("count", () => replays.get(this.key)) };
  }

  @call peek() {
    return this.position ?? null;
  }

  @internal echo(value: number) {
    return value;
  }

  @call forget() {
    this.erase();
  }

  @query sum() {
    return this.state.get<number>("sum") ?? 0;
  }

  /** Runs parallel steps that fail up to twice. The last step's name makes a replay stall if their results come in another order. */
  private async retries(step: Step, position: number) {
    const order: number[] = [];
    const body = (index: number) => this.add(position, step.attempt <= (index + position) % 3);
    await Promise.all([0, 1, 2, 3, 4].map((index) => step.do("retry", { backoff: 10 - 2 * index }, () => body(index)).then(() => order.push(index))));
    return step.do(`after ${order}`, () => position);
  }

  private add(amount: number, fails: boolean) {
    this.state.set("sum", this.sum() + amount);
    if (fails) throw new Error("try again");
    return amount;
  }
}
