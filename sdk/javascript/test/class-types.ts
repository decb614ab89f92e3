// Never run: `npm run types` checks that each marked line fails to compile, and that all others compile.

import { call, Durable, internal, query, type Socket, type StandardSchema } from "../src/index.js";
import { world } from "../testing/world.js";

declare const text: StandardSchema<string>;
declare const integer: StandardSchema<number>;

interface Line {
  from: string;
  text: string;
}

class Mail extends Durable {
  @internal deliver(line: Line, urgent?: boolean) {
    this.publish("any name", { line, urgent });
  }

  @query unread() {
    return this.helper();
  }

  private helper() {
    return 3;
  }
}

export class Room extends Durable<{ said: Line; cleared: undefined }> {
  static settings = { resident: true, timeout: "15m", limits: { deadline_ms: 2000 } };

  authorize(method: string) {
    return method === "history" || this.caller !== undefined;
  }

  onMessage(socket: Socket<{ name: string }>, data: string) {
    this.sockets.broadcast({ from: socket.data.name, text: data }, { except: socket });
  }

  @call(text, integer) say(words: string, repeat: number) {
    this.publish("said", { from: this.key, text: words.repeat(repeat) });
    this.publish("cleared");
    this.timer("reminder", "5m").remind(1);
    this.send("other").remind(2);
    this.send<Mail>("mail", this.key).deliver({ from: "ada", text: words });
    return this.query<Mail>("mail", this.key).unread() + this.query("other").history().length;
  }

  @call({ interrupts: true }) async stop(reason?: string) {
    return reason;
  }

  @call(text, { interrupts: true }) pause(reason: string) {
    return reason;
  }

  @query({ events: ["said", "cleared"] }) history() {
    return this.state.get<Line[]>("lines") ?? [];
  }

  @query({ events: "*" }, integer) line(index: number) {
    return this.history()[index];
  }

  @internal private remind(id: number) {
    return id;
  }

  @call mistakes() {
    // @ts-expect-error An unknown event.
    this.publish("sad", { from: "ada", text: "" });
    // @ts-expect-error Wrong event data.
    this.publish("said", "text");
    // @ts-expect-error Missing event data.
    this.hint("said");
    // @ts-expect-error An unknown method of a timer.
    this.timer("reminder", "5m").remember(1);
    // @ts-expect-error A wrong argument of a timer.
    this.timer("reminder", "5m").remind("1");
    // @ts-expect-error Two due times.
    this.timer("reminder", { after: 1, every: 2 }).remind(1);
    // @ts-expect-error An unknown method of a message.
    this.send<Mail>("mail", "ada").delivr({ from: "ada", text: "" });
    // @ts-expect-error A wrong argument of a message.
    this.send<Mail>("mail", "ada").deliver("text");
    // @ts-expect-error A private helper.
    this.send<Mail>("mail", "ada").helper();
    // @ts-expect-error A member of the base class.
    this.send<Mail>("mail", "ada").erase();
    // @ts-expect-error A message has no result.
    this.send<Mail>("mail", "ada").unread().toFixed();
    // @ts-expect-error A wrong result of a query.
    this.query<Mail>("mail", "ada").unread().toUpperCase();
  }

  // @ts-expect-error The schema's output is not the parameter's type.
  @call(text) wrongSchema(amount: number) {
    return amount;
  }

  // @ts-expect-error The second parameter has no schema.
  @call(text) missingSchema(words: string, amount: number) {
    return words.repeat(amount);
  }

  // @ts-expect-error An unknown option.
  @call({ interrupt: true }) wrongOption() {}

  // @ts-expect-error An unknown event.
  @query({ events: ["sad"] }) wrongEvent() {}

  // @ts-expect-error Only a method can be decorated.
  @call field = () => {};
}

export class AsyncQueries extends Durable {
  @query async count() {
    return 1;
  }

  @query(text) async echo(words: string) {
    return words;
  }

  @query plain() {
    return true;
  }

  @call stubsReturnResults() {
    const own: [number, string, boolean] = [this.query("a").count(), this.query("a").echo("b"), this.query("a").plain()];
    const other: number = this.query<AsyncQueries>("other", "a").count();
    // @ts-expect-error A wrong argument.
    this.query("a").echo(1);
    return [own, other];
  }
}

export async function inTests() {
  const room = world.object(Room, "lobby");
  const lines: Line[] = await room.history();
  const texts: string[] = room.$events().flatMap((event) => (event.name === "said" ? [event.data.text] : []));
  // @ts-expect-error A wrong argument.
  await room.say(1, 1);
  // @ts-expect-error An unknown method.
  await room.shout("hi");
  // @ts-expect-error A private internal method.
  await room.remind(1);
  // @ts-expect-error A hook.
  await room.onMessage;
  // @ts-expect-error An unknown event.
  room.$events().filter((event) => event.name === "sad");
  return [lines, texts];
}
