// Measures the SDK's own costs: reading and writing a value of 10 KB, and receiving a model's tokens. Linux only.
//
//     node bench/values.js [SDK_DIRECTORY]

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { resolve } from "node:path";

import { SDK, TestNode } from "../node.js";

const ROUNDS = 9;
const REPEATS = 100;
const TOKENS = 32_000;
const EVENT = `data: ${JSON.stringify({ object: "chat.completion.chunk", choices: [{ index: 0, delta: { content: " café" } }] })}\n\n`;

const sdk = resolve(process.env.INIT_CWD ?? ".", process.argv[2] ?? SDK);
const node = await TestNode.start();
const model = createServer((_, response) => {
  for (let token = 0; token < TOKENS; token++) response.write(EVENT);
  response.end();
});

async function deploy(name, ...flags) {
  const { path } = await node.build(name, `handlers/${name}.ts`, sdk);
  await node.cluster.command("deploy", path, "--limit", "deadline_ms=60000", "--timeout", "2m", ...flags);
}

try {
  await deploy("values");
  const rounds = [];
  while (rounds.length < ROUNDS) rounds.push(await node.call("values", "key", "costs", [REPEATS]));
  const median = (name) => rounds.map((round) => round[name]).sort((one, other) => one - other)[ROUNDS >> 1];
  for (const [own, native] of [["get", "parse"], ["set", "stringify"]]) {
    console.log(`${own}: ${median(own)} µs, ${(median(own) / median(native)).toFixed(1)} times JSON.${native}`);
  }

  await once(model.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${model.address().port}`;
  await deploy("token-count", "--grant", `http:${address}`);
  const before = node.cpuSeconds();
  assert.equal(await node.call("token-count", "key", "count", [`http://${address}/`]), TOKENS);
  console.log(`${TOKENS} tokens: ${(node.cpuSeconds() - before).toFixed(1)} s of CPU`);
} finally {
  model.close();
  await node.stop();
}
