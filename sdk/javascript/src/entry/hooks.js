// Connects the job loop of an asynchronous component to its calls.

import { setHooks } from "#engine";

import { currentCall } from "../call.js";
import { context } from "../context.js";
import { endBy, report } from "../mistake.js";
import { noteHandled, noteUncaught, unhandled } from "../rejections.js";

setHooks({
  context,
  rejected(promise, reason) {
    const call = currentCall();
    // The build has no log.
    if (call === undefined) return;
    unhandled.set(promise, reason);
    noteUncaught(reason, promise);
    call.check();
  },
  handled: noteHandled,
  uncaught(error) {
    noteUncaught(error);
    report("uncaught exception", error);
  },
  fatal: endBy,
});

Promise.race = new Proxy(Promise.race, {
  apply(race, self, values) {
    const result = Reflect.apply(race, self, values);
    currentCall()?.noteWait();
    return result;
  },
});
