// Workflows whose behavior depends on the real engine or node. The input selects one.

import { call, config, Failed, query } from "@shardloom/guest";
import { type Step, Workflow } from "@shardloom/guest/workflow";

type Case = "retry" | "timeout" | "request" | "race" | "spin" | "changed" | "replay" | "pause" | "raceTimeout" | "ask" | "count" | "steps" | "overlap" | "typo" | "fail";

console.log("top-level code can log");

export default class Cases extends Workflow {
  run(step: Step, name: Case, url = "") {
    return this[name](step, url);
  }

  @query attempts() {
    return this.state.list("attempt").map(([key]) => key);
  }

  @call add() {
    this.state.set(`attempt ${this.attempts().length}`, true);
    return this.attempts().length;
  }

  @call recurse(frames: number): number {
    return frames === 0 ? 0 : 1 + this.recurse(frames - 1);
  }

  @call forget(url: string) {
    void fetch(url);
  }

  private overlap(step: Step, url: string) {
    return Promise.all([step.waitFor("go", { timeout: "3s" }), this.count(step, url)]);
  }

  private fail(): never {
    throw new Failed("declined");
  }

  private typo(step: Step) {
    return step.waitFor(config("CHANGED") ? "goo" : "go");
  }

  private ask(step: Step) {
    return step.call<{ add(): number } & Workflow>("add", "callee", this.key).add();
  }

  private count(step: Step, url: string) {
    return step.do("request", async () => {
      this.add();
      await fetch(url);
    });
  }

  private async steps(step: Step, count: string) {
    for (let index = 0; index < Number(count); index++) await step.do("step", () => index);
  }

  private retry(step: Step) {
    return step.do("flaky", { backoff: 10 }, async () => {
      this.state.set(`attempt ${step.attempt}`, true);
      await new Promise((resolve) => setTimeout(resolve, 1));
      if (step.attempt < 3) throw new Error("try again");
      return step.attempt;
    });
  }

  private timeout(step: Step, url: string) {
    return step.do("slow", { timeout: "2s", retries: 0 }, async () => void (await fetch(url)));
  }

  private async request(step: Step, url: string) {
    const key = await step.do("request", async () => (await (await fetch(url)).text(), step.key));
    return [key, await step.waitFor("go")];
  }

  private race(step: Step) {
    return Promise.race([step.do("a", () => this.state.set("attempt", true)), step.sleep("b", 0)]);
  }

  private raceTimeout(step: Step) {
    return Promise.race([step.waitFor("go"), new Promise((resolve) => setTimeout(resolve, 2000))]);
  }

  private async pause(step: Step) {
    await step.waitFor("go", { timeout: "1h" });
    return step.do("look", () => this.status()?.stalled ?? false);
  }

  private spin(step: Step) {
    return step.do("spin", () => {
      console.log("spinning");
      for (;;) this.state.set("attempt", true);
    });
  }

  private async changed(step: Step) {
    await (config("CHANGED") ? step.sleep("first", 0) : step.do("first", () => {}));
    return step.waitFor("go");
  }

  /** Returns the time at which a turn had replayed 999 steps. */
  private async replay(step: Step) {
    for (let index = 0; index < 999; index++) await step.sleep("none", 0);
    return step.do("last", () => Date.now());
  }
}
