// Attachments, which are streamed to and from an S3 bucket. The project stores only their names and sizes.

import { AwsClient } from "aws4fetch";
import { type Context, Hono } from "hono";

import { checkText } from "../rules.ts";
import { type App, project, projectKey } from "./context.ts";

const FILE_BYTES_MAX = 1024 ** 3;
/** The headers of the bucket's response that a download needs. */
const DOWNLOAD_HEADERS = ["accept-ranges", "content-length", "content-range", "etag"];

export const attachments = new Hono<App>();

attachments.post("/items/:id{[0-9]{1,15}}/attachments", async (c) => {
  const name = checkText(c.req.query("name"), "The file's name", 1, 200);
  const bytes = Number(c.req.header("content-length"));
  if (!(bytes <= FILE_BYTES_MAX)) return c.text("A file needs a content-length of at most 1 GiB.", 413);
  const item = await project(c).get(Number(c.req.param("id")));
  const file = { id: crypto.randomUUID(), itemId: item.id, name, bytes };
  const stored = await bucket(c, file.id, { method: "PUT", body: c.req.raw.body });
  if (!stored.ok) throw new Error(`the bucket returned ${stored.status}: ${await stored.text()}`);
  await project(c).attach(file);
  return c.json(file, 201);
});

attachments.get("/items/:id{[0-9]{1,15}}/attachments/:file", async (c) => {
  const item = await project(c).get(Number(c.req.param("id")));
  const file = item.attachments.find(({ id }) => id === c.req.param("file"));
  if (!file) return c.text("There is no such attachment.", 404);
  const range = c.req.header("range");
  const stored = await bucket(c, file.id, { headers: range ? { range } : {} });
  if (!stored.ok && stored.status !== 416) throw new Error(`the bucket returned ${stored.status}: ${await stored.text()}`);
  const headers = new Headers([...stored.headers].filter(([name]) => DOWNLOAD_HEADERS.includes(name)));
  // A browser that displayed an uploaded page would run its scripts with the user's session.
  headers.set("content-type", "application/octet-stream");
  headers.set("content-disposition", `attachment; filename*=UTF-8''${encodeURIComponent(file.name).replaceAll("'", "%27")}`);
  return new Response(stored.body, { status: stored.status, headers });
});

async function bucket(c: Context<App>, file: string, init: RequestInit): Promise<Response> {
  const { BUCKET_URL, S3_REGION, S3_ACCESS_KEY, S3_SECRET_KEY } = c.env;
  if (!S3_ACCESS_KEY || !S3_SECRET_KEY) throw new Error("set the secrets S3_ACCESS_KEY and S3_SECRET_KEY");
  // A streamed body cannot be sent twice.
  const client = new AwsClient({ accessKeyId: S3_ACCESS_KEY, secretAccessKey: S3_SECRET_KEY, region: S3_REGION, service: "s3", retries: 0 });
  return client.fetch(`${BUCKET_URL}/${projectKey(c)}/${file}`, init);
}
