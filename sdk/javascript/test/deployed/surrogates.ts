// Methods that pass difficult text to the host, for both a synchronous and an async handler.

import { config, Invalid, log, reply, state } from "@shardloom/guest";
import * as feed from "@shardloom/guest/feed";
import * as messages from "@shardloom/guest/messages";
import * as timers from "@shardloom/guest/timers";

const HALF = "hi 😀".slice(0, 4);

export const surrogates = {
  halfImports: () => {
    console.log(HALF);
    feed.publish("topic", HALF);
    feed.hint("topic", HALF);
    messages.send(HALF, "halfLog");
    timers.set(HALF, { after: 600_000 }, HALF);
    const stored = [...timers.all()].map(({ name, method }) => [name, method]);
    return reply(JSON.stringify([stored, timers.cancel(HALF), config(HALF) ?? null]), { "x-half": HALF });
  },
  recode: ({ body }: { body: Uint8Array }) => {
    state.set("text", body);
    return `${state.getText("text")}${HALF}`;
  },
  halfLog: () => log.info(HALF),
  halfInvalid: () => {
    throw new Invalid(HALF);
  },
  halfError: () => {
    throw new Error(HALF, { cause: new RangeError("inner", { cause: { code: 7 } }) });
  },
};
