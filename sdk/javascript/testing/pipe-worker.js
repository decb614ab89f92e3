// The thread of `pipe.js` that has the process: it passes a line on, and wakes the test when the answer is there.

import { spawn } from "node:child_process";
import { resolve, sep } from "node:path";
import { createInterface } from "node:readline";
import { workerData } from "node:worker_threads";

const { program, near, cwd, port, answered } = workerData;
const host = spawn(program.includes(sep) ? resolve(program) : program, ["test-host", near], { cwd, stdio: ["pipe", "pipe", "inherit"] });
let isAwaited = false;
let trouble;

function tell(answer) {
  if (!isAwaited) return;
  isAwaited = false;
  port.postMessage(answer);
  Atomics.add(answered, 0, 1);
  Atomics.notify(answered, 0);
}

function end(words) {
  trouble ??= words;
  tell({ trouble });
}

host.on("error", ({ code }) => {
  end(`the test host (${program}) failed to start: ${code}. Add shardloom to PATH, or set SHARDLOOM_BIN`);
});
host.on("close", () => end(`the test host (${program}) exited: check stderr for the cause`));
// Its end tells of it.
host.stdin.on("error", () => {});
createInterface({ input: host.stdout }).on("line", (line) => tell({ line }));
port.on("message", (line) => {
  isAwaited = true;
  if (trouble) tell({ trouble });
  else host.stdin.write(`${line}\n`);
});
