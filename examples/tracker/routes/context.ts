// What the routes share: the session, the request's body and the objects that its path names.

import { object } from "@shardloom/client/gateway";
import type { Context } from "hono";
import { HTTPException } from "hono/http-exception";

import type { Preferences } from "../account/handler.ts";
import type Org from "../org/handler.ts";
import type Project from "../project/handler.ts";
import { checkName } from "../rules.ts";

export interface App {
  /** The configuration in shardloom.toml, and the secrets. */
  Bindings: { BUCKET_URL: string; S3_REGION: string; S3_ACCESS_KEY?: string; S3_SECRET_KEY?: string };
  Variables: { session: Preferences & { user: string; id: string } };
}

/** A JSON body is read into memory, so its size is limited. */
const JSON_BYTES_MAX = 512 * 1024;

/** The classes check the fields. */
export async function jsonOf<Fields>(c: Context<App>): Promise<Fields> {
  if (!(Number(c.req.header("content-length")) <= JSON_BYTES_MAX)) throw new HTTPException(413, { message: "The body needs a content-length of at most 512 KiB." });
  const body = await c.req.json().catch(() => null);
  if (typeof body !== "object" || body === null) throw new HTTPException(400, { message: "The body must be a JSON object." });
  return body as Fields;
}

export const orgKey = (c: Context<App>) => checkName(c.req.param("org"), "An organisation's name");
export const projectKey = (c: Context<App>) => `${orgKey(c)}/${checkName(c.req.param("project"), "A project's name")}`;

/** The objects authorize the subject themselves, so no route can forget to. */
export const asUser = (c: Context<App>) => ({ subject: c.var.session.user });
export const org = (c: Context<App>) => object<Org>("org", orgKey(c), asUser(c));
export const project = (c: Context<App>) => object<Project>("project", projectKey(c), asUser(c));
