// The page in a real browser, where there is chromedriver: keys are pressed, and what is seen is read.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, mock, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import { handler } from "./booking.ts";

const MINUTE = 60_000;
const SEEN_WITHIN = 20_000;
const [TAB, ENTER] = ["\uE004", "\uE007"];
const BROWSER = ["--headless=new", "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-sync"];
// Chromium does not start as root otherwise.
if (process.getuid?.() === 0) BROWSER.push("--no-sandbox");

/** The open feeds, each with the key that it follows. */
const feeds = new Map();

/** Carries out the messages that wait, and passes events on. */
async function settle() {
  await world.deliver();
  for (const { key, topic, data } of world.told()) {
    for (const [feed, followed] of feeds) if (followed === key) feed.write(`event: ${topic}\ndata: ${data}\n\n`);
  }
}

/** The component, as a node serves it. */
async function serve() {
  const server = createServer(async (request, response) => {
    const body = Buffer.concat(await request.toArray());
    const answer = await world.request(handler, request.method, request.url, { body });
    const headers = Object.fromEntries(answer.headers);
    if (request.headers.accept === "text/event-stream" && headers["shardloom-feed"]) {
      response.writeHead(200, { "content-type": "text/event-stream" }).write(`event: state\ndata: ${answer.text}\n\n`);
      feeds.set(response.on("close", () => feeds.delete(response)), request.url.slice(1));
    } else {
      response.writeHead(answer.status, headers).end(answer.body);
    }
    await settle();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}/`;
}

/** A browser that shows a page: a function that sends it the commands of WebDriver. */
async function browse(url) {
  const driver = spawn("chromedriver", ["--port=0"], { stdio: ["ignore", "pipe", "inherit"] });
  let said = "";
  while (!/on port \d+\./.test(said)) said += (await once(driver.stdout, "data"))[0];
  const address = `http://127.0.0.1:${/on port (\d+)\./.exec(said)[1]}`;
  // Ends the browser, too.
  after(() => fetch(`${address}/shutdown`));
  const command = async (path, body, method = "POST") => {
    const response = await fetch(`${address}/session${path}`, { method, body: body && JSON.stringify(body) });
    const { value } = await response.json();
    assert.ok(response.ok, value?.message);
    return value;
  };
  const options = { "goog:chromeOptions": { args: BROWSER } };
  const { sessionId } = await command("", { capabilities: { alwaysMatch: options } });
  await command(`/${sessionId}/url`, { url });
  return (path, body, method) => command(`/${sessionId}${path}`, body, method);
}

const skip = spawnSync("chromedriver", ["--version"]).error && "chromedriver is not here";

test("a time is held, confirmed and cancelled by keyboard, and a hold is seen to expire", { skip }, async () => {
  mock.method(Date, "now", () => world.now());
  await world.request(handler, "PUT", "/room:harbour:blue");
  const browser = await browse(await serve());
  const run = (script, ...args) => browser("/execute/sync", { script, args });
  const press = async (text) => {
    const [element] = Object.values(await browser("/element/active", undefined, "GET"));
    await browser(`/element/${element}/value`, { text });
  };
  const sees = async (id, pattern) => {
    const end = performance.now() + SEEN_WITHIN;
    for (;;) {
      const text = await run("return document.getElementById(arguments[0]).innerText", id);
      if (pattern.test(text)) return;
      assert.ok(performance.now() < end, `${pattern} is not in ${id}: ${text}`);
    }
  };

  await run(`document.querySelector("summary").click()`);
  await sees("rooms", /harbour\s+blue\s+0\s+0/);
  await run(`const { begins, ends, person } = document.forms.slot.elements;
    [begins.value, ends.value] = ["2040-05-02T09:00", "2040-05-02T10:00"];
    person.focus();`);
  await press(`ada${ENTER}`);
  await sees("bookings", /2040.*held by ada/);
  await press(TAB);
  await press(TAB);
  await press(ENTER);
  await sees("bookings", /confirmed by ada/);
  await sees("rooms", /harbour\s+blue\s+0\s+1/);
  await press(TAB);
  await press(ENTER);
  await sees("bookings", /^$/);

  await run("document.forms.slot.requestSubmit()");
  await sees("bookings", /held by ada/);
  await world.advance(10 * MINUTE);
  await settle();
  await sees("bookings", /^$/);
});
