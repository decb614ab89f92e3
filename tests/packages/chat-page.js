// A page that shows the tokens of an object's feed as they arrive.

/** @param {string} feed */
const html = (feed) => `<!doctype html><meta charset="utf-8"><p id="answer"></p>
<script>
  const feed = new EventSource(${JSON.stringify(feed)});
  feed.addEventListener("state", () => (document.title = "subscribed"));
  feed.addEventListener("token", ({ data }) => {
    const token = Object.assign(document.createElement("span"), { textContent: data });
    document.getElementById("answer").append(token);
    token.dataset.shownAt = Date.now();
  });
  feed.addEventListener("done", () => (document.title = "done"));
</script>`;

/**
 * Opens the page for an object of `handlers/models.ts`, and waits until it has subscribed.
 *
 * @param {import("playwright-core").Browser} browser
 * @param {import("./node.js").TestNode} node
 * @param {string} key
 */
export async function openChat(browser, node, key) {
  const page = await browser.newPage();
  // Any document of the node gives the page the node's origin.
  await page.goto(node.url("/readyz"));
  await page.setContent(html(`/v1/call/models/${key}?method=view`));
  await page.waitForFunction(() => document.title === "subscribed");
  return page;
}
