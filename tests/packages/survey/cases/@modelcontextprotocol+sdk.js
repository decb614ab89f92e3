import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { WebStandardStreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/webStandardStreamableHttp.js";

export const work = "Initialize and call a tool, with one server per request";
export const workaround = "sessionIdGenerator: undefined";
export const expected = ["shop", "hello"];

/** @type {(method: string, params: object) => Promise<{ serverInfo: { name: string }, content: { text: string }[] }>} */
async function request(method, params) {
  const server = new McpServer({ name: "shop", version: "1" });
  server.registerTool("greet", {}, () => ({ content: [{ type: "text", text: "hello" }] }));
  const transport = new WebStandardStreamableHTTPServerTransport({ sessionIdGenerator: undefined, enableJsonResponse: true });
  await server.connect(transport);
  const headers = { "content-type": "application/json", accept: "application/json, text/event-stream" };
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
  const response = await transport.handleRequest(new Request("http://127.0.0.1/mcp", { method: "POST", headers, body }));
  return (await response.json()).result;
}

export async function run() {
  const { serverInfo } = await request("initialize", { protocolVersion: "2025-06-18", capabilities: {}, clientInfo: { name: "test", version: "1" } });
  const { content } = await request("tools/call", { name: "greet", arguments: {} });
  return [serverInfo.name, content[0].text];
}
