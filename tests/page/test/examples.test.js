// `examples/booking` in two real browsers, which use the typed client from another origin while the room's owner is killed.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { PAGE_PATH, startBooking } from "../booking.js";
import { skip, start } from "../browser.js";
import { until } from "../nodes.js";
import { Relay } from "../relay.js";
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
    ada.once("dialog", (dialog) => dialog.accept());
    await ada.getByRole("button", { name: "Cancel" }).first().click();
    await bob.getByText("confirmed by ada").waitFor({ state: "detached" });
  });

  it("double clicks neither fail a hold nor cancel a booking", async () => {
    const page = await browsers[0].newPage();
    await page.goto(nodes.url(0, PAGE_PATH));
    await page.getByLabel("Your name").fill("cy");
    await page.getByRole("button", { name: "Hold" }).dblclick({ delay: 100 });
    await page.getByText("This slot is held").waitFor();
    const box = await until("the button", () => page.getByRole("button", { name: "Confirm" }).boundingBox());
    // The second tap arrives after the list has changed. A cancellation would ask, and be accepted.
    page.on("dialog", (dialog) => dialog.accept());
    const tap = () => page.mouse.click(box.x + box.width / 2, box.y + box.height / 2);
    await tap();
    await page.getByText("confirmed by cy").waitFor();
    await page.getByText("Confirmed.", { exact: true }).waitFor();
    await tap();
    assert.equal(await page.locator("#notice").textContent(), "Confirmed.");
    assert.equal(await nodes.ask("GET", "/v1/call/rooms/blue?method=summary"), "0 held, 1 confirmed");
    await page.close();
  });

  it("a room is called free only while the server says so", async (context) => {
    const relay = await Relay.start(nodes.url(0));
    context.after(() => relay.close());
    const page = await browsers[0].newPage();
    await page.goto(relay.origin() + PAGE_PATH);
    const isFree = () => page.locator("#bookings").evaluate((list) => getComputedStyle(list, "::before").content.includes("free"));
    const status = page.locator("#bookings-status");
    await page.getByText("confirmed by cy").waitFor();
    relay.stall();
    await page.getByLabel("Room", { exact: true }).fill("empty");
    await page.getByLabel("Room", { exact: true }).blur();
    await status.getByText("Loading…").waitFor();
    assert.equal(await isFree(), false);
    relay.resume();
    await until("a free room", isFree);
    relay.reset();
    await status.getByText("The server is unreachable").waitFor();
    assert.equal(await isFree(), false);
    relay.resume();
    await until("a free room after the feed has resumed", isFree);
    await page.close();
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
