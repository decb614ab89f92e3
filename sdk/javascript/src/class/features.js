// The parts of `Durable` that import a host interface. The build replaces those that a class never mentions: see `bin/class-features.js`.

export { erase } from "../erasure.js";
export { Background } from "./background.js";
export { sendEphemeralFrame } from "./ephemeral-frames.js";
export { hint, publish, recheck } from "./events.js";
export { messageStub } from "./message-stub.js";
export { queryStub } from "./query-stub.js";
export { socketsOf } from "./sockets.js";
export { timersOf, timerStub } from "./timers.js";
