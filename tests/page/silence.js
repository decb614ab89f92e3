// Measures for how long the page of the booking example shows nothing new when the room's owner is killed.
//
// `npm run silence -- [RUNS] [DIRECTORY]`. Each run has a cluster of its own; every other one kills the leader. The
// directory gets screenshots.

import { loadavg } from "node:os";
import { join } from "node:path";

import { countHolds, startBooking } from "./booking.js";
import { start } from "./browser.js";
import { MOVE_EVERY_MS, VISITORS, Visit } from "./visit.js";

/** @import { Page } from 'playwright-core' */

const [runs = "4", pictures] = process.argv.slice(2);

/**
 * Has a page note when it shows another move. Gives what reads those times.
 *
 * @param {Page} page
 * @returns {Promise<() => Promise<number[]>>}
 */
async function watch(page) {
  const noted = await page.evaluateHandle(`{
    const [times, count] = [[], ${countHolds}];
    let last;
    new MutationObserver(() => {
      const shown = ${JSON.stringify(VISITORS)}.map(count).join();
      if (shown !== last) times.push(Date.now());
      last = shown;
    }).observe(document.body, { childList: true, subtree: true });
    times;
  }`);
  return async () => /** @type {number[]} */ (await noted.jsonValue());
}

/** The longest time between two of these, in seconds. */
function longest(/** @type {number[]} */ times) {
  const gaps = times.slice(1).map((time, before) => time - Number(times[before]));
  return Number((Math.max(...gaps) / 1000).toFixed(2));
}

/** @param {number} run */
async function measure(run) {
  const [nodes, visit] = [await startBooking(), new Visit()];
  const picture = async (/** @type {string} */ when) => {
    if (!pictures) return;
    for (const [at, page] of visit.pages.entries())
      await page.screenshot({ path: join(pictures, `${VISITORS[at]}-${when}.png`) });
  };
  try {
    const status = await nodes.ask("GET", "/v1/status");
    const { name } = status.nodes.find((/** @type {any} */ node) => node.role === "leader");
    const leader = Number(name.replace("node-", "")) - 1;
    const owner = (leader + (run % 2)) % 3;
    await visit.enter(nodes, owner, browsers);
    const readers = await Promise.all(visit.pages.map((page) => watch(page)));
    visit.move();
    await visit.seeMore(10);
    const killed = Date.now();
    await nodes.kill(owner);
    await picture("during");
    await visit.seeMore(10);
    await visit.stop();
    await visit.seeMore(0);
    await picture("after");
    const [ada = [], bob = []] = await Promise.all(readers.map((read) => read()));
    const around = (/** @type {number[]} */ times) => times.slice(times.findLastIndex((time) => time < killed));
    return {
      killed: owner === leader ? "leader" : "other",
      before: longest(ada.filter((time) => time < killed).slice(1)),
      "surviving node": longest(around(ada)),
      "killed node": longest(around(bob)),
      load: Number(loadavg()[0]?.toFixed(1)),
    };
  } finally {
    await visit.end();
    await nodes.end();
  }
}

const browsers = await Promise.all(VISITORS.map(() => start()));
try {
  const rows = [];
  for (let run = 0; run < Number(runs); run += 1) rows.push(await measure(run));
  console.log(`The longest time without a new move, in seconds. Each visitor moves every ${MOVE_EVERY_MS} ms.`);
  console.table(rows);
} finally {
  await Promise.all(browsers.map((browser) => browser.close()));
}
