// Calls that other keys carry out. They are apart, as timers are: a component that uses neither imports neither interface.

import * as host from "shardloom:shard/messages@0.1.0";

import { bytesOf, expectText } from "./bytes.js";
import { written } from "./write.js";

/** Sends a message to a key of this workload. */
export function send(key, method, body = "") {
  post(null, key, method, body);
}

/** Sends a message to a key of another workload. */
export function sendTo(workload, key, method, body = "") {
  post(expectText("the workload of a message", workload), key, method, body);
}

function post(workload, key, method, body) {
  written(() => host.send(workload, expectText("the key of a message", key), expectText("the method of a message", method), bytesOf(body)));
}
