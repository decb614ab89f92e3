// `examples/editor` in two real browsers on three nodes, while the document's owner is killed.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { skip } from "../../page/browser.js";
import { Nodes, PATIENT_DEPLOYS, example, until } from "../../page/nodes.js";
import { Relay } from "../../page/relay.js";
import { Site } from "../site.js";

/** Not the first node, which takes the commands. */
const OWNER = 1;
/** More than 1 MiB, in numbered lines, with characters of one to four bytes. */
const PASTED = Array.from({ length: 16_384 }, (_, line) => `${String(line).padStart(5, "0")} é€😀 ${"x".repeat(49)}\n`).join("");

/** One user, with a browser of their own. */
class User {
  typed = 0;
  errors = [];
  connections = 0;

  static async open(name, browser, url) {
    const user = Object.assign(new User(), { name, browser });
    user.page = await user.browser.newPage({ permissions: ["clipboard-read", "clipboard-write"] });
    user.page.on("pageerror", (error) => user.errors.push(String(error)));
    user.page.on("websocket", () => user.connections++);
    await user.page.goto(`${url}&name=${name}`);
    return user;
  }

  synced() {
    return this.page.getByText("synced", { exact: true }).waitFor();
  }

  /** Returns the editor's text. The DOM has only the visible lines. */
  text() {
    return this.page.evaluate(() => document.querySelector(".cm-content").cmTile.root.view.state.doc.toString());
  }

  /** Returns the marks in the editor, without transferring the whole text. */
  marks() {
    return this.page.evaluate(() => document.querySelector(".cm-content").cmTile.root.view.state.doc.toString().match(/<\w+-\d+>/g) ?? []);
  }

  async paste(text) {
    await this.page.evaluate((text) => navigator.clipboard.writeText(text), text);
    await this.page.keyboard.press("Control+V");
  }

  /** Types a mark that occurs nowhere else. It is one edit, so concurrent marks cannot interleave. */
  async mark() {
    const mark = `<${this.name}-${++this.typed}>`;
    await this.page.keyboard.insertText(`${mark}\n`);
    return mark;
  }

  sees(mark) {
    return until(`${this.name} sees ${mark}`, async () => (await this.marks()).includes(mark));
  }

  /** Waits until exactly these users' cursors are drawn. */
  seesCursors(...names) {
    return until(`${this.name} sees the cursors of [${names}]`, async () => {
      assert.deepEqual(await this.page.locator(".cm-ySelectionInfo").allTextContents(), names);
      return true;
    });
  }
}

describe("the editor", { skip, timeout: 600_000 }, () => {
  let site, nodes, key, ada, bob;
  const users = [];
  /** The text of both browsers after the failover. */
  let converged;
  /** The marks that had reached the other browser when the owner was killed. */
  let acknowledged;

  async function enter(name, ...indexes) {
    const origins = indexes.map((index) => site.origin(index));
    const user = await User.open(name, await site.startBrowser(), `${origins[0]}/?document=${key}&nodes=${origins}`);
    users.push(user);
    await user.synced();
    return user;
  }

  /** Returns the index of the node that owns a document. */
  const ownerOf = async (document) => {
    const response = await fetch(nodes.url(0, `/v1/call/documents/${document}?method=text`), { headers: { authorization: `Bearer ${nodes.token}` } });
    await response.body?.cancel();
    assert.equal(response.status, 200);
    return [0, 1, 2].find((index) => nodes.url(index) === `http://${response.headers.get("shardloom-node-http")}`);
  };

  before(async () => {
    nodes = await Nodes.start(3, PATIENT_DEPLOYS);
    site = new Site(nodes, "editor.localhost");
    await nodes.command("deploy", example("editor"), "--origin", site.origin(OWNER));
    let count = 0;
    await until("a document on the second node", async () => (await ownerOf((key = `d${count++}`))) === OWNER);
    // Ada's socket survives the failover. Bob's is on the owner, so he has to reconnect.
    ada = await enter("ada", 0);
    bob = await enter("bob", OWNER, 2);
  });

  after(async () => {
    for (const user of users) await user.browser.close();
    await nodes?.end();
  });

  it("shows each user the other's edits and cursor", async () => {
    await ada.page.keyboard.type("Hello from Ada\n");
    await bob.sees(await ada.mark());
    await ada.sees(await bob.mark());
    assert.match(await bob.text(), /Hello from Ada/);
    await ada.seesCursors("bob");
    await bob.seesCursors("ada");
  });

  it("shares a paste of 1 MiB", async () => {
    assert.ok(Buffer.byteLength(PASTED) > 1 << 20);
    await ada.page.keyboard.press("Control+End");
    await ada.paste(PASTED);
    await until("bob sees the paste", async () => (await bob.text()).endsWith(PASTED));
    for (const user of [ada, bob]) await user.page.keyboard.press("Control+Home");
  });

  /** Opens a document through a relay. */
  async function enterThroughRelay(t, document) {
    const relay = await Relay.start(nodes.url(0));
    t.after(() => relay.close());
    const user = await User.open("gus", ada.browser, `${relay.origin(site.hostname)}/?document=${document}`);
    t.after(() => user.page.close());
    await user.synced();
    return { relay, user, status: () => user.page.getByRole("status").textContent() };
  }

  const stored = (document) => nodes.ask("GET", `/v1/call/documents/${document}?method=text`);

  it('says "synced" only when the edits are stored', async (t) => {
    const { relay, user, status } = await enterThroughRelay(t, "status");
    relay.stall();
    await user.mark();
    assert.equal(await status(), "saving");
    relay.reset();
    await user.page.getByText("connecting, with unsaved changes").waitFor();
    await user.mark();
    relay.resume();
    await user.synced();
    assert.equal(await stored("status"), "<gus-1>\n<gus-2>\n");
  });

  it("rejects a paste of 5 MB, and keeps syncing", async (t) => {
    const { user } = await enterThroughRelay(t, "large");
    await user.paste(PASTED.repeat(5));
    await user.page.getByText("Not inserted").waitFor();
    await user.mark();
    await user.synced();
    assert.deepEqual([await stored("large"), user.connections], ["<gus-1>\n", 1]);
  });

  it("keeps the text and stops if concurrent edits exceed the limit", async (t) => {
    const [late, early] = [await enterThroughRelay(t, "full"), await enterThroughRelay(t, "full")];
    late.relay.stall();
    for (const { user } of [late, early]) await user.paste(PASTED.repeat(2));
    await until("the first paste", async () => (await stored("full")).length > 0);
    late.relay.resume();
    await late.user.page.getByText("not saved: the document is too large").waitFor();
    assert.ok((await late.user.text()).includes(PASTED));
    assert.equal(late.user.connections, 1);
  });

  it("converges after the owner is killed while both type", async () => {
    let isTyping = true;
    const typing = [ada, bob].map(async (user) => {
      while (isTyping) await user.mark().then(() => new Promise((done) => setTimeout(done, 100)));
    });
    const bothAdvance = async () => {
      const [fromAda, fromBob] = [ada, bob].map(({ name, typed }) => `<${name}-${typed + 3}>`);
      await Promise.all([bob.sees(fromAda), ada.sees(fromBob)]);
    };
    try {
      await bothAdvance();
      const [atAda, atBob] = [await ada.marks(), await bob.marks()];
      await nodes.kill(OWNER);
      acknowledged = [...atAda.filter((mark) => mark.startsWith("<bob")), ...atBob.filter((mark) => mark.startsWith("<ada"))];
      await bothAdvance();
    } finally {
      isTyping = false;
      await Promise.all(typing);
    }
    converged = await until("both show the same text", async () => {
      const text = await ada.text();
      return text === (await bob.text()) && text;
    });
    const marks = await ada.marks();
    assert.deepEqual([marks.length, new Set(marks).size], [ada.typed + bob.typed, ada.typed + bob.typed]);
    assert.notEqual(await ownerOf(key), OWNER);
  });

  it("shows cursors after the failover, and removes one when its browser closes", async () => {
    for (const user of [ada, bob]) await user.page.keyboard.press("Control+Home");
    await ada.seesCursors("bob");
    await bob.seesCursors("ada");
    await bob.browser.close();
    await ada.seesCursors();
  });

  it("keeps a lone, idle client connected", async () => {
    // y-websocket reconnects after 30 s without a message, and checks every 3 s.
    await new Promise((done) => setTimeout(done, 35_000));
    assert.equal(ada.connections, 1);
  });

  it("gives a new client every acknowledged edit after both have gone", async () => {
    await ada.browser.close();
    const eve = await enter("eve", 2);
    const text = await eve.text();
    await eve.browser.close();
    assert.ok(acknowledged.length >= 6);
    assert.deepEqual(acknowledged.filter((mark) => !text.includes(mark)), []);
    assert.ok(text.includes(PASTED));
    assert.ok(text === converged, "the new client's text differs");
  });

  // A client that reconnects resends the edits that the object lacks, which would hide a loss.
  it("keeps acknowledged edits when no client survives to resend them", async () => {
    nodes.begin(OWNER);
    await nodes.healthy(3);
    const owner = await ownerOf(key);
    const [cy, di] = [await enter("cy", owner), await enter("di", owner)];
    const marks = [];
    for (let round = 0; round < 10; round++) marks.push(await cy.mark(), await di.mark());
    await Promise.all([cy.sees(marks.at(-1)), di.sees(marks.at(-2))]);
    await nodes.kill(owner);
    for (const user of [cy, di]) await user.browser.close();
    const text = await (await enter("flo", (owner + 1) % 3)).text();
    assert.deepEqual(marks.filter((mark) => !text.includes(mark)), []);
    assert.ok(text.endsWith(converged), "the earlier text has changed");
    assert.deepEqual(users.flatMap(({ errors }) => errors), []);
  });
});
