// Tells those who follow an object. It is apart, as timers are: a component that tells nothing does not import the interface.

import * as binary from "shardloom:shard/binary-feed@0.1.0";
import * as host from "shardloom:shard/feed@0.1.0";

import { expectText, isBytes } from "./bytes.js";
import { written } from "./write.js";

/** Tells followers an event, once the call is committed. */
export function publish(topic, data) {
  told(() => (isText(data) ? host.publish : binary.publish)(expectText("a topic", topic), data));
}

/** Tells followers at once, whatever becomes of the call. */
export function hint(topic, data) {
  told(() => (isText(data) ? host.hint : binary.hint)(expectText("a topic", topic), data));
}

/** Has the followers with a topic checked again, once the call is committed. */
export function recheck(topic) {
  told(() => host.recheck(expectText("a topic", topic)));
}

function isText(data) {
  if (typeof data !== "string" && !isBytes(data)) throw new TypeError(`event data must be a string or Uint8Array, got ${typeof data}`);
  return typeof data === "string";
}

function told(tell) {
  written(tell, "events can be published");
}
