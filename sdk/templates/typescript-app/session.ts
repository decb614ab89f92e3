// Sessions. The cookie holds the user's name and a random token. The account stores only the token's hash, which is
// the session's ID. Every request checks it there, so a logout applies to all nodes at once.

import { type GatewayObject, object } from "@shardloom/client/gateway";
import type { Context, MiddlewareHandler } from "hono";
import { deleteCookie, getCookie, setCookie } from "hono/cookie";

import type Account from "./account/handler.ts";
import { randomHex, toHex } from "./hex.ts";

export const USER_NAME = /^[a-z0-9-]{1,32}$/;
const COOKIE = "session";
const SESSION_SECONDS = 7 * 24 * 60 * 60;

interface Session {
  user: string;
  id: string;
}

export interface App {
  Variables: { session: Session };
}

export function account(user: string): GatewayObject<Account> {
  return object<Account>("account", user);
}

export async function startSession(c: Context<App>, user: string): Promise<void> {
  // Once its cookie is replaced, this browser could not log out of an earlier session.
  const earlier = await readCookie(c);
  if (earlier) await account(earlier.user).endSession(earlier.id);
  const token = randomHex(32);
  await account(user).startSession(await sessionId(token), SESSION_SECONDS);
  // The page's origin shows HTTPS even if a proxy has terminated it.
  const secure = (c.req.header("origin") ?? c.req.url).startsWith("https:");
  setCookie(c, COOKIE, `${user}.${token}`, { httpOnly: true, sameSite: "Lax", secure, maxAge: SESSION_SECONDS });
}

export async function endSession(c: Context<App>): Promise<void> {
  const session = await readCookie(c);
  if (session) await account(session.user).endSession(session.id);
  deleteCookie(c, COOKIE);
}

export const requireSession: MiddlewareHandler<App> = async (c, next) => {
  const session = await readCookie(c);
  if (!session || !(await account(session.user).hasSession(session.id))) return c.text("Log in first.", 401);
  c.set("session", session);
  c.header("cache-control", "no-store");
  await next();
};

/** Returns the session that the client claims to have. */
async function readCookie(c: Context<App>): Promise<Session | undefined> {
  const [user = "", token] = getCookie(c, COOKIE)?.split(".") ?? [];
  return USER_NAME.test(user) && token ? { user, id: await sessionId(token) } : undefined;
}

async function sessionId(token: string): Promise<string> {
  return toHex(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(token)));
}
