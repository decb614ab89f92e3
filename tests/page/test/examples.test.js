// `examples/booking` in two real browsers, which use the typed client from another origin while the room's owner is killed.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { PAGE_PATH, startBooking } from "../booking.js";
import { skip, start } from "../browser.js";
import { until } from "../nodes.js";
import { Visit } from "../visit.js";

/** @import { Browser, Page } from 'playwright-core' */

/** Not the first node, which takes the commands. */
const OWNER = 1;

describe("after the owner is killed amid moves", { skip, timeout: 600_000 }, () => {
  /** @type {Visit} */
  let visit;
  /** @type {import('../nodes.js').Nodes} */
  let nodes;
  /** @type {[Browser, Browser]} */
  let browsers;

  before(async () => {
    browsers = await Promise.all([start(), start()]);
    nodes = await startBooking();
    visit = new Visit();
    await visit.enter(nodes, OWNER, browsers);
    visit.move();
    await visit.seeMore(3);
    await nodes.kill(OWNER);
    await visit.seeMore(3).finally(() => visit.stop());
  });
  after(async () => {
    await visit?.end();
    await Promise.all((browsers ?? []).map((browser) => browser.close()));
    await nodes?.end();
  });

  it("both visitors of a room see each booking once", async () => {
    const made = await visit.stop();
    const fresh = await visit.open(browsers[0], 0, "eve");
    const shown = (/** @type {Page} */ page) => page.locator("#bookings span").allTextContents();
    await until("all pages show the same", async () => {
      for (const page of visit.pages) {
        assert.deepEqual(await visit.counts(page), made);
        assert.deepEqual(await shown(page), await shown(fresh));
      }
      return true;
    });
    await fresh.close();
    assert.deepEqual(visit.faults, []);
  });

  it("a visitor confirms, is reminded and cancels", async () => {
    const [ada, bob] = /** @type {[Page, Page]} */ (visit.pages);
    await ada.getByRole("button", { name: "Confirm" }).first().click();
    await bob.getByText("confirmed by ada").waitFor();
    const [{ begins }] = await nodes.ask("GET", `/v1/call/rooms/${visit.object}?method=bookings`);
    await nodes.command("timers", "rooms", visit.object, "--run", begins);
    await ada.locator("#reminders li").waitFor();
    await ada.getByRole("button", { name: "Cancel" }).first().click();
    await bob.getByText("confirmed by ada").waitFor({ state: "detached" });
  });

  it("a page on an origin that is not allowed is told about --origin", async () => {
    const page = await browsers[0].newPage();
    const origin = nodes.url(2);
    await page.goto(`${origin}${PAGE_PATH}?nodes=${nodes.url(0)}`);
    await page.getByLabel("Your name").fill("eve");
    await page.getByRole("button", { name: "Hold" }).click();
    await page.getByText(`--origin ${origin}`).waitFor();
  });
});
