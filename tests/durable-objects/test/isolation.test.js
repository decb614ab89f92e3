// Requests that share an instance, and objects that start from the same snapshot.

import assert from "node:assert/strict";
import { resolve } from "node:path";
import { after, test } from "node:test";

import { Nodes, PATIENT_DEPLOYS } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

const cluster = await Nodes.start(1, PATIENT_DEPLOYS);
after(() => cluster.end());
const deployment = new Deployment(cluster, resolve(import.meta.dirname, "../programs/isolation"));
await deployment.deploy();
const { endpoint } = deployment;

test("a request's context, timeouts, body and web objects do not reach the next one", async () => {
  assert.equal((await endpoint.request("/?name=a", { body: "secret" })).text, "left");
  const { bodies, ...found } = await endpoint.json("/?name=a");
  assert.deepEqual(found, { store: null, continuation: "refused", count: 1, search: "?name=a", type: "text/plain;charset=UTF-8" });
  assert.deepEqual(bodies, ["refused", "refused", "refused"]);
});

test("instances draw different random numbers", async () => {
  const values = await Promise.all(["a", "b", "c", "d"].map((name) => endpoint.json(`/random?name=random-${name}`)));
  assert.equal(new Set(values.flat()).size, 8);
});
