// The gateway of the guide's section on uploads.

import { AwsClient } from "aws4fetch";
import { Hono } from "hono";

type Env = { BUCKET_URL: string; S3_REGION: string; S3_ACCESS_KEY: string; S3_SECRET_KEY: string };
const FILE_BYTES_MAX = 1_000_000_000;

const app = new Hono<{ Bindings: Env }>();

function bucket(env: Env, key: string, init: RequestInit) {
  const credentials = { accessKeyId: env.S3_ACCESS_KEY, secretAccessKey: env.S3_SECRET_KEY };
  // A stream cannot be sent twice.
  const s3 = new AwsClient({ ...credentials, service: "s3", region: env.S3_REGION, retries: 0 });
  return s3.fetch(`${env.BUCKET_URL}/${key}`, init);
}

app.put("/api/files/:id{[\\w-]+}", async (c) => {
  const length = c.req.header("content-length");
  if (length === undefined) return c.text("The upload needs a content-length.", 411);
  if (Number(length) > FILE_BYTES_MAX) return c.text("The file is too large.", 413);
  const stored = await bucket(c.env, c.req.param("id"), { method: "PUT", body: c.req.raw.body });
  if (!stored.ok) throw new Error(`the bucket returned ${stored.status}`);
  return c.body(null, 201);
});

app.get("/api/files/:id{[\\w-]+}", async (c) => {
  const range = c.req.header("range");
  const file = await bucket(c.env, c.req.param("id"), { headers: range ? { range } : {} });
  if (file.status === 404 || file.status === 416) return c.body(null, file.status);
  if (!file.ok) throw new Error(`the bucket returned ${file.status}`);
  // A browser must not run an uploaded page as part of your site.
  const headers = new Headers({ "content-type": "application/octet-stream", "content-disposition": "attachment" });
  for (const name of ["accept-ranges", "content-length", "content-range", "etag"]) {
    const value = file.headers.get(name);
    if (value !== null) headers.set(name, value);
  }
  return new Response(file.body, { status: file.status, headers });
});

export default { fetch: app.fetch };
