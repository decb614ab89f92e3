// Sagas on three nodes, through a bad deploy, an outage, a rollback, a drain and a crash.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { skip, start as startBrowser } from "../../page/browser.js";
import { until } from "../../page/nodes.js";
import { startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

const ORDERS = Array.from({ length: 1000 }, (_, index) => String(index));
const PATIENT = { timeoutMs: 300_000, pollMs: 1000 };
const isRejected = (order) => Number(order) % 20 === 0;

describe("strict sagas", { timeout: 1_200_000 }, () => {
  let node, cluster, services, client, deploy;
  let isPaymentDown = false;

  before(async () => {
    services = await startMock((request, response) => {
      if (request.path === "/ship") request.status = isRejected(request.body) ? 409 : 200;
      else request.status = isPaymentDown ? 503 : 200;
      response.writeHead(request.status).end();
    });
    ({ cluster } = node = await TestNode.start(3));
    client = new Client([0, 1, 2].map((index) => cluster.url(index)), { triesMax: 100 });
    const { path } = await node.build("saga", "handlers/saga.ts");
    deploy = (name, ...flags) => cluster.command("deploy", path, "--name", name, "--config", `SERVICES=${services.url}`, ...services.grant, ...flags);
  });
  after(async () => {
    services?.stop();
    await node?.stop();
  });

  async function start(workload, keys) {
    for (let index = 0; index < keys.length; index += 50) await Promise.all(keys.slice(index, index + 50).map((key) => client.object(workload, key).start()));
  }
  const hasEnded = ({ status, compensating }) => ["completed", "failed", "cancelled"].includes(status) && !compensating;
  const settled = (workload) => until("the runs to end or stall", () => node.runs(workload).then((runs) => runs.every((run) => run.stall || hasEnded(run)) && runs), PATIENT);
  const accepted = (action) => new Set(services.requests.filter(({ path, status }) => path === action && status === 200).map(({ body }) => body));

  it("refund only the rejected orders, and ship the others", async (test) => {
    await deploy("orders");
    await deploy("orders", "--config", "BUG=true", "--canary", "25%");
    await start("orders", ORDERS.slice(0, 300));
    const stalled = (await settled("orders")).filter(({ stall }) => stall);
    const { versions } = JSON.parse(await cluster.command("workloads", "orders", "--json"));
    const [current, canary] = ["current", "canary"].map((state) => versions.find((version) => version.state === state));
    test.diagnostic(`${stalled.length} runs stalled; error rates: current ${current.error_rate}, canary ${canary.error_rate}`);
    assert.ok(stalled.length > 0 && canary.errors >= stalled.length, JSON.stringify(canary));
    assert.equal(current.errors, 0);
    await cluster.command("promote", "orders");
    await start("orders", ORDERS.slice(300, 500));
    await settled("orders");

    isPaymentDown = true;
    await start("orders", ORDERS.slice(500));
    await cluster.command("rollback", "orders");
    await cluster.command("node", "drain", "node-3", "--yes");
    await cluster.command("node", "add", "node-3");
    const codes = (await settled("orders")).map(({ stall }) => stall?.code);
    assert.equal(codes.filter((code) => code === "retries").length, 500);
    assert.equal(codes.filter((code) => code === "bug").length, 200 + stalled.length);
    await until("three nodes", () => cluster.healthy(3), PATIENT);

    isPaymentDown = false;
    test.diagnostic((await cluster.command("workflow", "resume", "orders", "--stalled")).match(/resumed.*/)[0]);
    await cluster.kill(1);
    test.diagnostic(`${accepted("/ship").size} orders had shipped when the node was killed`);
    assert.equal((await settled("orders")).filter(hasEnded).length, ORDERS.length);
    assert.deepEqual(accepted("/refund"), new Set(ORDERS.filter(isRejected)));
    assert.deepEqual(accepted("/ship"), new Set(ORDERS.filter((order) => !isRejected(order))));
    assert.deepEqual(accepted("/charge"), new Set(ORDERS));
    const keys = new Set(services.requests.filter(({ path }) => path === "/charge").map(({ headers }) => headers["idempotency-key"]));
    assert.equal(keys.size, ORDERS.length);
    cluster.begin(1);
    await until("three nodes", () => cluster.healthy(3), PATIENT);
  });

  it("are cancelled in bulk only after a confirmation", async () => {
    await deploy("bulk", "--config", "BUG=true");
    await start("bulk", ["a-1", "a-2", "b-1"]);
    await settled("bulk");
    const cancel = (...flags) => cluster.command("workflow", "cancel", "bulk", "--stalled", "--prefix", "a-", ...flags);
    await assert.rejects(cancel(), /Pass --yes/);
    assert.match(await cancel("--dry-run"), /2 run\(s\) would be cancelled/);
    assert.match(await cancel("--yes"), /cancelled 2 of 2/);
    assert.match(await cancel("--yes"), /cancelled 0 of 0/);
    await settled("bulk");
    assert.deepEqual(["a-1", "a-2", "b-1"].map((key) => accepted("/refund").has(key)), [true, true, false]);
    assert.match(await cluster.command("audit"), /cancel 2 workflow run/);
  });

  it("are found and resumed in the dashboard", { skip }, async (test) => {
    await deploy("shop");
    await start("shop", ["healthy"]);
    await settled("shop");
    await deploy("shop", "--config", "BUG=true");
    await start("shop", ["<b>stuck</b>"]);
    await until("the dead letter", async () => (await client.object("shop", "<b>stuck</b>").status()).deadLetter);
    await cluster.command("rollback", "shop");

    const browser = await startBrowser();
    test.after(() => browser.close());
    const page = await browser.newPage();
    await page.goto(cluster.url(0, `/#token=${cluster.token}`));
    await page.getByRole("link", { name: "Workloads", exact: true }).click();
    await page.locator('a[href="#workloads/shop"]').first().click();
    await page.locator(".runs").getByText("2 runs.").waitFor();
    await page.locator(".runs").getByLabel("Status").selectOption("stalled");
    await page.locator(".runs").getByText("1 run.").waitFor();
    await page.locator(".runs").getByRole("link", { name: "<b>stuck</b>" }).click();
    await page.getByText(/run threw RangeError/).first().waitFor();
    await page.getByRole("button", { name: "Resume run" }).click();
    await until("the shipment", () => accepted("/ship").has("<b>stuck</b>"));
    assert.match(await cluster.command("audit"), /resume the workflow run/);
  });
});
