// Files, secrets and missing bindings, which workerd alone does not have.

import assert from "node:assert/strict";
import { resolve } from "node:path";
import { after, before, describe, it } from "node:test";

import { Nodes, until } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

const PROJECT = resolve(import.meta.dirname, "../programs/site");

describe("a Wrangler project", () => {
  let cluster, endpoint;
  before(async () => {
    cluster = await Nodes.start(1);
    const deployment = new Deployment(cluster, PROJECT);
    await deployment.deploy();
    ({ endpoint } = deployment);
  });
  after(() => cluster?.end());

  it("serves files, and the fallback for a navigation", async () => {
    const navigate = async (path) => (await endpoint.request(path, { headers: { accept: "text/html", "sec-fetch-mode": "navigate" } })).text;
    assert.match(await navigate("/about.html"), /About/);
    assert.match(await navigate("/rooms/7"), /Home/);
    assert.equal((await endpoint.request("/missing.js")).status, 404);
    assert.match(await endpoint.json("/other-file"), /does not support reading \/about.html with ASSETS.fetch/);
  });

  it("names a missing binding on use", async () => {
    assert.match(await endpoint.json("/upload"), /does not support the binding UPLOADS \(r2_buckets\)/);
  });

  it("logs an option that has no effect", async () => {
    await endpoint.json("/read");
    await until("the warning", async () => /ignores the stub option locationHint/.test(await cluster.command("logs", "site")));
  });

  it("gives each workload the variables and its own secrets", async () => {
    const setSecret = (workload) => cluster.command("secrets", "set", workload, "API_KEY", "--file", resolve(PROJECT, "public/index.html"));
    await setSecret("site");
    await until("the Worker's secret", async () => (await endpoint.json("/read")).worker);
    assert.deepEqual((await endpoint.json("/read")).object, { title: "Site" });
    await setSecret("site-objects");
    await until("the object's secret", async () => (await endpoint.json("/read")).object.secret);
  });

  it("completes calls that the Worker does not await", async () => {
    await endpoint.json("/unawaited?a");
    await until("both calls", async () => (await endpoint.json("/read?a")).object.count === 2);
  });

  it("rolls back a call whose response never ends, and logs why", async () => {
    assert.match(await endpoint.json("/stream?b"), /guest-trap/);
    assert.equal((await endpoint.json("/read?b")).object.count, undefined);
    await until("the warning", async () => /does not support streaming responses/.test(await cluster.command("logs", "site-objects")));
  });
});
