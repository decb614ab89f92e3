// The pipe to `shardloom test-host`, which keeps the state of a test by the rules of a cluster. A handler's imports can't
// await: so a worker has the process, and this thread sleeps until it has the answer.

import { existsSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { MessageChannel, Worker, receiveMessageOnPort } from "node:worker_threads";

import { current } from "./current.js";
import { testFileDirectory } from "./project.js";

const SDK = fileURLToPath(new URL("..", import.meta.url));
/** Milliseconds that an answer is waited for. One takes less than a millisecond, so only a process that hangs meets this. */
const ANSWER_WAIT_MAX = 60_000;
/** The wait for a statement. The first one compiles SQLite, which takes a debug build minutes on a busy machine. */
const SQL_WAIT_MAX = 600_000;
const SILENT = "the test host is not responding: check that the shardloom binary in SHARDLOOM_BIN or PATH matches this SDK's version";

/** The host does not take what a handler asks for: `tag` is as the interfaces name it. */
export class Declined extends Error {
  constructor(tag, values) {
    super(text(values[0]));
    this.tag = tag;
    this.values = values;
  }
}

/** The one that is named, or the one that has made the project, or the one on the path. */
function program() {
  const note = `${SDK}.shardloom-program`;
  const maker = existsSync(note) ? readFileSync(note, "utf8").trim() : "";
  return process.env.SHARDLOOM_BIN || (existsSync(maker) ? maker : "shardloom");
}

const { port1: port, port2 } = new MessageChannel();
/** Counts the answers. */
const answered = new Int32Array(new SharedArrayBuffer(4));
const workerData = { program: program(), near: SDK, cwd: testFileDirectory(), port: port2, answered };
new Worker(new URL("./pipe-worker.js", import.meta.url), { workerData, transferList: [port2], execArgv: [] }).unref();

const hex = (value) => (value == null ? "-" : Buffer.from(value instanceof Uint8Array ? value : String(value)).toString("hex"));

/** A value of an answer as text. */
export const text = (value) => Buffer.from(value).toString();

/** The workload that the test host's commands apply to. */
let selected = 0;

/** Sends a command for the running workload, and gives the values of the answer. */
export function ask(word, ...values) {
  const index = current.world?.member?.index ?? 0;
  if (index !== selected) exchange("select", [index]);
  selected = index;
  return exchange(word, values);
}

function exchange(word, values) {
  const before = Atomics.load(answered, 0);
  port.postMessage([word, ...values.map(hex)].join(" "));
  // The wake-up for the answer before may come late.
  while (Atomics.wait(answered, 0, before, word === "sql" ? SQL_WAIT_MAX : ANSWER_WAIT_MAX) === "ok");
  const { line, trouble = SILENT } = receiveMessageOnPort(port)?.message ?? {};
  if (line === undefined) throw new Error(trouble);
  const [tag, ...words] = line.split(" ");
  const said = words.map((word) => (word === "-" ? null : new Uint8Array(Buffer.from(word, "hex"))));
  if (tag === "ok") return said;
  throw tag === "error" ? new Error(text(said[0])) : new Declined(tag, said);
}

/** The same for an answer that has so many values for each of its rows. */
export function rows(width, word, ...values) {
  const said = ask(word, ...values);
  return Array.from({ length: said.length / width }, (_, row) => said.slice(row * width, (row + 1) * width));
}
