// A door that closes itself, with an XState `after` transition.

import { call, Durable, query } from "@shardloom/guest";
import { type Actor, createActor, createMachine } from "xstate";

const door = (openMs: number) => createMachine({ initial: "open", states: { open: { after: { [openMs]: "closed" } }, closed: {} } });

export default class Door extends Durable {
  static settings = { resident: true, background: true };

  private actor?: Actor<ReturnType<typeof door>>;

  @call open(openMs: number) {
    this.state.set("closes at", Date.now() + openMs);
    this.actor?.stop();
    this.actor = createActor(door(openMs));
    this.actor.subscribe(({ value }) => this.state.set("position", value));
    this.actor.start();
  }

  @query position() {
    return this.state.get<string>("position");
  }

  onReset() {
    this.open(Math.max(Number(this.state.get("closes at")) - Date.now(), 0));
  }
}
