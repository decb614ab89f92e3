// The app template in Chromium, after one deploy to three nodes.

import assert from "node:assert/strict";
import { pbkdf2Sync, randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { get } from "node:http";
import { after, before, describe, it } from "node:test";

import { skip } from "../../page/browser.js";
import { PATIENT_DEPLOYS, until } from "../../page/nodes.js";
import { Relay } from "../../page/relay.js";
import { TestNode } from "../node.js";
import { Site } from "../site.js";

const NODES = [0, 1, 2];
/** Neither user is connected to this node. */
const OWNER = 1;
const HANDSHAKE = { connection: "upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": randomBytes(16).toString("base64") };

describe("the app template", { skip, timeout: 900_000 }, () => {
  let node, site, browser, room, ada, bob;
  const password = randomUUID();
  const errors = [];

  async function open(index, context = undefined, url = `${site.origin(index)}/rooms/${room}`) {
    const page = await (context ?? (await browser.newContext())).newPage();
    page.sockets = [];
    page.on("pageerror", (error) => errors.push(String(error)));
    page.on("websocket", (socket) => page.sockets.push(socket));
    await page.goto(url);
    return page;
  }

  async function submit(page, button, user, secret = password) {
    await page.getByLabel("Name").fill(user);
    await page.getByLabel("Password").fill(secret);
    await page.getByRole("button", { name: button }).click();
  }

  async function say(page, text) {
    await page.getByRole("textbox", { name: "Message" }).fill(text);
    await page.getByRole("textbox", { name: "Message" }).press("Enter");
  }

  const sees = (page, text) => page.getByText(text, { exact: true }).waitFor();
  const lines = (page) => page.locator("#lines li").allTextContents();
  const unconfirmed = (page) => page.locator("#outbox li");
  const sessionOf = async (page) => (await page.context().cookies())[0].value;

  /** Uses `node:http`, because `fetch` cannot set `host` or `upgrade`. */
  async function statusOf(index, path, headers) {
    const request = get(node.cluster.url(index, path), { headers, agent: false });
    const [response] = await Promise.race([once(request, "response"), once(request, "upgrade")]);
    response.socket.destroy();
    return response.statusCode;
  }

  /** Checks the status of a request and of a handshake with this session, on every node. */
  async function expectStatuses(session, expected) {
    const headers = { host: site.hostname, cookie: `session=${session}`, "shardloom-subject": "ada" };
    for (const index of NODES) {
      const statuses = [await statusOf(index, "/api/me", headers), await statusOf(index, `/api/rooms/${room}`, { ...headers, ...HANDSHAKE })];
      assert.deepEqual(statuses, expected, `"${session}" on node ${index}`);
    }
  }

  before(async () => {
    node = await TestNode.start(3, PATIENT_DEPLOYS);
    assert.match(await node.deployTemplate("site", "ts", "app"), /http:\/\/site\.localhost:\d+/);
    site = new Site(node.cluster, "site.localhost");
    browser = await site.startBrowser();
    let count = 0;
    await until("a room on the second node", async () => (await node.owner("site-room", (room = `r${count++}`), "history")) === OWNER);
  });

  after(async () => {
    await browser?.close();
    await node?.stop();
  });

  it("lets two users register, chat and reload a deep link", async () => {
    [ada, bob] = [await open(0), await open(2)];
    await submit(ada, "Register", "ada");
    await sees(ada, `ada in ${room}`);
    await submit(bob, "Register", "ada");
    await sees(bob, "This name is taken.");
    await submit(bob, "Register", "bob");
    await sees(bob, `bob in ${room}`);
    await say(ada, "<b>Hello</b>");
    await sees(bob, "ada: <b>Hello</b>");
    await say(bob, "Grüße");
    await sees(ada, "bob: Grüße");
    await ada.reload();
    await sees(ada, "bob: Grüße");
    assert.deepEqual(await lines(ada), ["ada: <b>Hello</b>", "bob: Grüße"]);
  });

  it("stores a salted PBKDF2 hash, and no session token", async () => {
    const hashOf = (user) => node.cluster.ask("POST", `/v1/call/site-account/${user}?method=attemptLogin`);
    const { salt, hash } = await hashOf("ada");
    assert.equal(hash, pbkdf2Sync(password, salt, 600_000, 32, "sha256").toString("hex"));
    assert.notEqual((await hashOf("bob")).hash, hash);
    const state = await node.cluster.command("state", "site-account", "ada", "--json");
    assert.ok(state.includes(hash) && state.includes("session/"), state);
    for (const secret of [password, (await sessionOf(ada)).split(".")[1]]) assert.ok(!state.includes(secret));
  });

  it("has no route to the classes without a login or a token", async () => {
    const claims = { "shardloom-subject": "ada", "shardloom-caller": "gateway:site/ada" };
    for (const index of NODES) {
      for (const target of [`site-room/${room}?method=history`, "site-account/ada?method=attemptLogin"]) {
        for (const route of ["call", "send"]) {
          const response = await fetch(node.cluster.url(index, `/v1/${route}/${target}`), { method: "POST", headers: claims });
          assert.equal(response.status, 401, await response.text());
        }
        for (const headers of [{}, HANDSHAKE, { accept: "text/event-stream" }, { host: "shardloom.internal" }]) {
          assert.equal(await statusOf(index, `/v1/call/${target}`, { ...claims, ...headers }), 401);
        }
        assert.equal(await statusOf(index, `/v1/call/${target}`, { ...claims, host: site.hostname }), 404);
      }
    }
  });

  it("rejects forged sessions on every node", async () => {
    const session = await sessionOf(ada);
    await expectStatuses(session, [200, 101]);
    for (const forged of ["", "ada", `ada.${"0".repeat(64)}`, session.replace("ada", "bob")]) await expectStatuses(forged, [401, 401]);
  });

  it("ends a session on every node, and closes its sockets", async () => {
    const session = await sessionOf(ada);
    const otherTab = await open(2, ada.context());
    await sees(otherTab, "bob: Grüße");
    await ada.getByRole("button", { name: "Log out" }).click();
    await sees(otherTab, "You are logged out.");
    await expectStatuses(session, [401, 401]);
    await otherTab.close();

    await submit(ada, "Log in", "ada", `${password}!`);
    await sees(ada, "Wrong name or password.");
    await submit(ada, "Log in", "ada");
    await sees(ada, "bob: Grüße");
  });

  /** Registers a user whose connections pass through a relay, in a room of their own. */
  async function joinThroughRelay(t, user) {
    const relay = await Relay.start(node.cluster.url(0));
    t.after(() => relay.close());
    const page = await open(0, undefined, `${relay.origin(site.hostname)}/rooms/${user}`);
    t.after(() => page.close());
    await submit(page, "Register", user);
    await sees(page, `${user} in ${user}`);
    return { relay, page };
  }

  it("reconnects after its requests with cookies have failed", async (t) => {
    const { relay, page } = await joinThroughRelay(t, "cy");
    const rejected = page.waitForResponse((response) => response.status() === 401);
    relay.reset((request) => /^cookie:/im.test(request));
    await rejected;
    await sees(page, "Reconnecting…");
    relay.resume();
    await sees(page, "cy in cy");
    await say(page, "back");
    await sees(page, "cy: back");
  });

  it("keeps a message until the room has it, and stores a retry once", async (t) => {
    const { relay, page } = await joinThroughRelay(t, "di");
    relay.stall();
    await say(page, "lost");
    await sees(page, "lost (sending…)");
    relay.reset();
    await sees(page, "Reconnecting…");
    await say(page, "offline");
    await page.getByRole("textbox", { name: "Message" }).fill("a draft");
    relay.resume();
    await page.reload();
    await sees(page, "di in di");
    assert.equal(await page.getByRole("textbox", { name: "Message" }).inputValue(), "a draft");
    assert.deepEqual(await lines(page), []);
    for (const text of ["lost", "offline"]) {
      await unconfirmed(page).filter({ hasText: `${text} (not confirmed)` }).getByRole("button", { name: "Retry" }).click();
      await sees(page, `di: ${text}`);
    }

    // The message arrives, but not its confirmation.
    relay.stall({ requests: false });
    await say(page, "once");
    await page.getByRole("button", { name: "Retry" }).click();
    relay.resume();
    await say(page, "last");
    await sees(page, "di: last");
    assert.deepEqual(await lines(page), ["di: lost", "di: offline", "di: once", "di: last"]);
    assert.equal(await unconfirmed(page).count(), 0);
  });

  it("marks a message that the room rejects, rejoins, and clears the error", async (t) => {
    const { page } = await joinThroughRelay(t, "eve");
    await page.getByRole("textbox", { name: "Message" }).evaluate((input) => input.removeAttribute("maxlength"));
    await say(page, "x".repeat(1001));
    await page.getByText(/^x{1001} \(not confirmed: .*at most 1,000/).waitFor();
    await until("a new socket", () => page.sockets.length > 1);
    await sees(page, "eve in eve");
    assert.equal(await page.getByRole("alert").textContent(), "");
    await say(page, "short");
    await sees(page, "eve: short");
    await page.getByRole("button", { name: "Discard" }).click();
    assert.equal(await unconfirmed(page).count(), 0);
  });

  it("states the rule for a room's name", async (t) => {
    const { relay, page } = await joinThroughRelay(t, "flo");
    await page.goto(`${relay.origin(site.hostname)}/rooms/General`);
    await page.getByRole("alert").getByText("1 to 32 lowercase letters, digits or hyphens").waitFor();
    await sees(page, "Not connected");
  });

  it("shows the current user on a page that Back restores", async (t) => {
    const { page } = await joinThroughRelay(t, "gus");
    await page.getByRole("link", { name: "random" }).click();
    await sees(page, "gus in random");
    await page.getByRole("button", { name: "Log out" }).click();
    await submit(page, "Register", "hal");
    await sees(page, "hal in random");
    await page.goBack();
    await sees(page, "hal in gus");
    // A cached response of `/api/me` would have named gus, and caused a reload.
    assert.equal(await page.evaluate(() => performance.getEntriesByType("navigation")[0].type), "back_forward");

    // Chromium does not freeze a page that has a socket, but other browsers do.
    const reloaded = page.waitForEvent("load");
    await page.evaluate(() => dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true })));
    await reloaded;
  });

  it("shows the current user after a reconnect", async (t) => {
    const { relay, page } = await joinThroughRelay(t, "ida");
    relay.reset();
    await sees(page, "Reconnecting…");
    const other = await open(0, page.context());
    await other.getByRole("button", { name: "Log out" }).click();
    await submit(other, "Register", "jo");
    await sees(other, `jo in ${room}`);
    await other.close();
    relay.resume();
    await sees(page, "jo in ida");
  });

  it("builds the same release in another directory", async () => {
    assert.match(await node.deployTemplate("site", "ts", "app"), /site release 1 is already deployed/);
  });

  it("keeps sockets and messages when the room's owner is killed", async () => {
    const users = Object.entries({ ada, bob });
    const sockets = users.map(([, page]) => page.sockets.at(-1));
    const earlier = await lines(ada);
    const turns = [...Array(20).keys()];
    assert.equal(await node.owner("site-room", room, "history"), OWNER);
    for (const turn of turns) {
      await Promise.all([say(ada, `${turn}`), say(bob, `${turn}`), turn === 10 && node.cluster.kill(OWNER)]);
    }
    for (const page of [ada, bob]) for (const [user] of users) await sees(page, `${user}: ${turns.at(-1)}`);
    assert.deepEqual(sockets.map((socket) => socket.isClosed()), [false, false]);

    const shown = await lines(ada);
    for (const [user] of users) {
      assert.deepEqual(shown.slice(earlier.length).filter((line) => line.startsWith(user)), turns.map((turn) => `${user}: ${turn}`));
    }
    assert.deepEqual(await lines(bob), shown);
    await bob.reload();
    await sees(bob, shown.at(-1));
    assert.deepEqual(await lines(bob), shown);
    assert.deepEqual(errors, []);
  });
});
