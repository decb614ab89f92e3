import { WebClient } from "@slack/web-api";

export const work = "Post a message";
export const expected = "general";

export async function run(mock) {
  const client = new WebClient("xoxb-test", { slackApiUrl: `${mock}/slack/` });
  return (await client.chat.postMessage({ channel: "general", text: "hello" })).channel;
}
