// Does with the JavaScript library what the example `follow` of the Rust library does.

import { Client } from "../../../../../sdk/client-javascript/client.js";

const client = new Client(process.env.SHARDLOOM_SERVER.split(","));
const headers = { authorization: `Bearer ${process.env.SHARDLOOM_TOKEN}` };
const [workload, key, method] = process.argv.slice(2);
const answer = await client.ask(workload, key, method, { headers });
console.log(JSON.stringify(["answer", null, answer.text(), null]));
const onBreak = (why) => console.error(`break: ${why.message}`);
for await (const { kind, topic, data, id } of client.follow(workload, key, method, { headers, onBreak })) {
  console.log(JSON.stringify([kind, topic, data, id]));
}
