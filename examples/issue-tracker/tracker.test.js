import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import FirstVersion from "./first-version.ts";
import Tracker from "./tracker.ts";

const project = world.object(Tracker, "shop");
const ids = (issues) => issues.map(({ id }) => id);
const countdown = (from, length) => Array.from({ length }, (_, index) => from - index);

beforeEach(() => world.reset());

test("an issue has labels and comments, and belongs to one project", async () => {
  const id = await project.open("Checkout fails", "The cart is empty", ["urgent", "bug", "bug"]);
  await project.comment(id, "ada", "Confirmed");
  assert.deepEqual(await project.get(id), {
    id: 1,
    title: "Checkout fails",
    body: "The cart is empty",
    status: "open",
    createdAt: world.now(),
    labels: ["bug", "urgent"],
    comments: [{ author: "ada", body: "Confirmed" }],
  });
  await project.open("Add coupons", "", ["feature"]);
  assert.deepEqual(await project.labelled("bug"), [{ id, title: "Checkout fails", status: "open" }]);
  await assert.rejects(world.object(Tracker, "blog").get(id), /no issue 1/);
});

test("the newest 20 open issues come from an index", async () => {
  for (let number = 1; number <= 25; number++) await project.open(`Issue ${number}`);
  await project.setStatus(25, "closed");
  assert.deepEqual(ids(await project.newest()), countdown(24, 20));
  assert.deepEqual(ids(await project.newest(5)), countdown(4, 4));
  const plan = project.$sql("EXPLAIN QUERY PLAN SELECT id, title FROM issues WHERE status = ? AND id < ? ORDER BY id DESC LIMIT 20", "open", 5);
  assert.deepEqual(plan.map(({ detail }) => detail), ["SEARCH issues USING INDEX issues_by_status (status=? AND rowid<?)"]);
});

test("a search matches word stems, and takes operators as text", async () => {
  await project.open("Checkout fails", "Payments are declined");
  await project.open("Payment page is slow");
  assert.deepEqual(ids(await project.search("payment")), [2, 1]);
  assert.deepEqual(ids(await project.search("failing  PAYMENT")), [1]);
  for (const text of ['"slow', "slow:*", "(slow)"]) assert.deepEqual(ids(await project.search(text)), [2]);
  assert.deepEqual(await project.search("slow OR fails"), []);
});

test("a rejected call leaves no rows and no event", async () => {
  await assert.rejects(project.open("Checkout fails", "", ["bug", " "]), /a label must be/);
  await assert.rejects(project.comment(1, "ada", "Confirmed"), /no issue 1/);
  assert.deepEqual([await project.newest(), await project.search("checkout"), project.$events()], [[], [], []]);
});

test("removing an issue removes its comments, labels and search entry", async () => {
  const id = await project.open("Checkout fails", "", ["bug"]);
  await project.comment(id, "ada", "Confirmed");
  await project.remove(id);
  for (const table of ["comments", "labels", "issue_search('checkout')"]) assert.deepEqual(project.$sql(`SELECT * FROM ${table}`), []);
});

test("the migrations keep all rows, and the first version still runs after them", async () => {
  const old = world.object(FirstVersion, "shop");
  const id = await old.open("Checkout fails", "", ["bug"]);
  await old.comment(id, "ada", "Confirmed");
  const before = await old.get(id);

  await project.open("Checkout is slow");
  assert.deepEqual(await project.get(id), before);
  assert.throws(() => project.$sql("UPDATE issues SET status = 'lost'"), { code: "SQLITE_CONSTRAINT_CHECK" });

  await old.open("Checkout has a typo");
  assert.deepEqual(ids(await project.search("checkout")).sort(), [1, 2, 3]);
});
