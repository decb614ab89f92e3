// Runs in namespaces of its own, with a node and a listener that no wildcard grant may reach. The customer's server is in
// a nested network namespace, because a node refuses every address of its own machine.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

import { guest, Nodes, PATIENT_DEPLOYS } from "../../../../tests/page/nodes.js";

/** The first three count as public. `OWN` and `OWN_SECOND` belong to the node's machine. */
const [CUSTOMER, OWN, OWN_SECOND, PRIVATE] = ["100.128.0.2", "100.128.0.1", "100.128.0.3", "10.0.0.1"];
const HOSTS = {
  "hooks.customer.test": CUSTOMER,
  "other.test": CUSTOMER,
  "loopback.customer.test": "127.0.0.1",
  "private.customer.test": PRIVATE,
  "own.customer.test": OWN_SECOND,
};
const LOOPBACK_SPELLINGS = ["127.0.0.1", "127.0.0.1.", "127.1", "2130706433", "0x7f000001", "0177.0.0.1", "[::1]", "[::ffff:127.0.0.1]", "[::ffff:7f00:1]"];
const REFUSED = [...LOOPBACK_SPELLINGS, "loopback.customer.test", "LOOPBACK.customer.test.", "private.customer.test", "own.customer.test", PRIVATE, OWN, OWN_SECOND];

const here = (/** @type {string} */ path) => fileURLToPath(new URL(path, import.meta.url));
const run = (/** @type {string} */ program, /** @type {string[]} */ ...words) => execFileSync(program, words, { encoding: "utf8" });
const ip = (/** @type {string} */ command) => run("ip", ...command.split(" "));

assert.ok(process.pid === 1 && JSON.parse(ip("-json route show table all")).length === 0, "run public-hosts.test.js instead");

const directory = mkdtempSync(join(tmpdir(), "shardloom-"));
const listener = createServer((_, response) => response.end("internal"));
let connections = 0;
listener.on("connection", () => connections++);
/** @type {Nodes} */
let nodes;
/** @type {import("node:child_process").ChildProcessWithoutNullStreams} */
let customer;

/** @param {Record<string, string>} hosts */
function writeHosts(hosts) {
  writeFileSync(join(directory, "hosts"), Object.entries(hosts).map(([name, address]) => `${address} ${name}\n`).join(""));
}

/** Makes a workload send a request to a URL, and returns its report. */
async function send(/** @type {string} */ workload, /** @type {string} */ url) {
  return (await fetch(nodes.url(0, `/w/${workload}/fetch`), { method: "POST", body: url })).text();
}

const redirectTo = (/** @type {string} */ url) => `http://hooks.customer.test/?to=${encodeURIComponent(url)}`;

before(async () => {
  writeHosts(HOSTS);
  writeFileSync(join(directory, "nsswitch.conf"), "hosts: files\n");
  for (const name of ["hosts", "nsswitch.conf"]) if (existsSync(`/etc/${name}`)) run("mount", "--bind", join(directory, name), `/etc/${name}`);
  customer = spawn("unshare", ["--net", process.execPath, here("customer.js")]);
  await once(customer.stdout, "data");
  ip("link set lo up");
  ip(`link add uplink type veth peer name eth0 netns ${customer.pid}`);
  for (const address of [OWN, OWN_SECOND, PRIVATE]) ip(`address add ${address}/24 dev uplink`);
  ip("link set uplink up");
  for (const command of [`address add ${CUSTOMER}/24 dev eth0`, "link set eth0 up"]) run("nsenter", `--net=/proc/${customer.pid}/ns/net`, "ip", ...command.split(" "));
  await once(listener.listen(80), "listening");

  // This setting must affect only exact grants.
  nodes = await Nodes.start(1, ["--set", "http.loopback_grants=true", ...PATIENT_DEPLOYS]);
  const webhook = join(directory, "webhook.wasm");
  run(process.execPath, here("../../bin/componentize.js"), here("../deployed/webhook.ts"), "--out", webhook);
  await nodes.command("deploy", webhook, "--key-from", "none", "--reuse", "--grant", "http:public");
  // Unlike `fetch`, this guest passes a host to the node as it is spelled.
  const raw = ["deploy", guest("web-faulty"), "--key-from", "path:1", "--name"];
  await nodes.command(...raw, "raw", "--grant", "http:public:80");
  await nodes.command(...raw, "subdomains", "--grant", "http:*.customer.test");
  await nodes.command(...raw, "exact", "--grant", "http:public", "--grant", "http:loopback.customer.test");
});

after(async () => {
  await nodes?.end();
  customer?.kill();
  listener.close().closeAllConnections();
  rmSync(directory, { recursive: true });
});

test("a webhook reaches a public host, also through a redirect", async () => {
  assert.equal(await send("webhook", "http://hooks.customer.test/"), "hooks.customer.test received POST event");
  assert.equal(await send("webhook", redirectTo(`http://${CUSTOMER}/`)), `${CUSTOMER} received POST event`);
  assert.equal(await send("raw", "http://other.test/"), "200: other.test received GET");
});

test("a grant for subdomains or for a port covers nothing else", async () => {
  assert.equal(await send("subdomains", "http://hooks.customer.test/"), "200: hooks.customer.test received GET");
  assert.match(await send("subdomains", "http://other.test/"), /HttpRequestDenied/);
  assert.match(await send("subdomains", redirectTo("http://other.test/")), /HttpRequestDenied/);
  assert.match(await send("raw", "https://other.test/"), /HttpRequestDenied/);
});

test("other addresses get no connection in any spelling, also through a redirect", async () => {
  for (const host of REFUSED) {
    for (const url of [`http://${host}/`, redirectTo(`http://${host}/`)]) {
      assert.match(await send("webhook", url), /destination-IP-prohibited.*http:public/, url);
      assert.match(await send("raw", url), /DestinationIpProhibited/, url);
      if (host.includes("customer")) assert.match(await send("subdomains", url), /DestinationIpProhibited/, url);
    }
  }
  assert.equal(connections, 0);
});

test("a name is checked again after its address has changed", async () => {
  assert.match(await send("webhook", "http://other.test/"), /received POST event/);
  writeHosts({ ...HOSTS, "other.test": "127.0.0.1" });
  assert.match(await send("webhook", "http://other.test/"), /destination-IP-prohibited/);
  assert.equal(connections, 0);
});

test("an exact grant still reaches the listener", async () => {
  assert.equal(await send("exact", "http://loopback.customer.test/"), "200: internal");
  assert.equal(connections, 1);
});
