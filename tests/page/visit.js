// Two visitors who use one object of an example, each in a browser of their own, while its owner is killed.

import { PAGE_PATH, countHolds, hold } from "./booking.js";
import { FIRST_ORIGIN, until } from "./nodes.js";

/** @import { Browser, Page } from 'playwright-core' */
/** @import { Nodes } from './nodes.js' */

/** Ada is connected to a node that survives, Bob to the owner, so his client has to fail over. */
export const VISITORS = ["ada", "bob"];
/** The time between two moves of a visitor. */
export const MOVE_EVERY_MS = 200;
/** Moves of a visitor: a room has at most 300 bookings. */
const MOVES_MAX = 150;

export class Visit {
  /** @type {Page[]} one for each visitor */
  pages = [];
  /** @type {string[]} what no page should do: throw, or be loaded again */
  faults = [];
  /** @type {string[]} where each visitor connects */
  urls = [];
  object = "";
  /** @type {(() => unknown)[]} */
  #closing = [];
  #moves = VISITORS.map(() => 0);
  #isMoving = false;
  /** @type {Promise<unknown>} */
  #moving = Promise.resolve();

  /**
   * Has the visitors enter an object that this node owns.
   *
   * @param {Nodes} nodes three of them
   * @param {number} owner
   * @param {Browser[]} browsers one for each visitor
   */
  async enter(nodes, owner, browsers) {
    let tried = 0;
    this.object = await until("an object of that node", async () => {
      const name = `o${(tried += 1)}`;
      const { headers } = await fetch(nodes.url(owner, `/v1/call/rooms/${name}?method=summary`));
      return headers.get("shardloom-node-http") === new URL(nodes.url(owner)).host ? name : undefined;
    });
    this.urls = [nodes.url((owner + 1) % 3), `${nodes.url(owner)},${nodes.url((owner + 2) % 3)}`];
    for (const [index, browser] of browsers.entries()) {
      this.pages.push(await this.open(browser, index, String(VISITORS[index])));
    }
  }

  /**
   * Opens the example's page, by the way of a visitor.
   *
   * @param {Browser} browser
   * @param {number} visitor
   * @param {string} name
   */
  async open(browser, visitor, name) {
    const page = await browser.newPage();
    this.#closing.push(() => page.close());
    page.on("pageerror", (error) => this.faults.push(String(error)));
    await page.goto(`${FIRST_ORIGIN}${PAGE_PATH}?nodes=${this.urls[visitor]}`);
    page.on("framenavigated", () => this.faults.push("a page was loaded again"));
    await page.getByLabel("Room", { exact: true }).fill(this.object);
    await page.getByLabel("Your name").fill(name);
    await page.getByLabel("Your name").blur();
    return page;
  }

  /** Has the visitors make moves, whatever they see, until `stop`. */
  move() {
    this.#isMoving = true;
    const moving = this.pages.map(async (page, visitor) => {
      for (let made = 0; this.#isMoving && made < MOVES_MAX; made += 1) {
        const next = new Promise((go) => setTimeout(go, MOVE_EVERY_MS));
        this.#moves[visitor] = made + 1;
        await page.evaluate(hold, made * VISITORS.length + visitor);
        await next;
      }
    });
    this.#moving = Promise.all(moving).catch((error) => this.faults.push(String(error)));
  }

  /** Waits until each page shows so many moves of each visitor beyond those that are made by now. */
  async seeMore(/** @type {number} */ more) {
    const wanted = this.#moves.map((made) => made + more);
    await until(`${wanted} moves on each page`, async () => {
      const counts = await Promise.all(this.pages.map((page) => this.counts(page)));
      if (counts.every((shown) => shown.every((count, at) => count >= Number(wanted[at])))) return true;
      throw new Error(`they show ${counts.join(" and ")}`);
    });
  }

  /** Ends the moves, and says how many each visitor has made. */
  async stop() {
    this.#isMoving = false;
    await this.#moving;
    return this.#moves;
  }

  /** How many moves of each visitor a page shows. */
  counts(/** @type {Page} */ page) {
    return Promise.all(VISITORS.map((visitor) => page.evaluate(countHolds, visitor)));
  }

  async end() {
    await this.stop();
    for (const close of this.#closing.reverse()) await close();
  }
}
