// Registration and sessions. The cookie holds the user's name and a random token. The account stores only the token's hash.

import { object } from "@shardloom/client/gateway";
import { type Context, Hono, type MiddlewareHandler } from "hono";
import { deleteCookie, getCookie, setCookie } from "hono/cookie";

import type Account from "../account/handler.ts";
import type { Preferences } from "../account/handler.ts";
import { randomHex, toHex } from "../hex.ts";
import { hashPassword, verifyPassword } from "../password.ts";
import { checkName, checkText, NAME } from "../rules.ts";
import { type App, jsonOf } from "./context.ts";

const COOKIE = "session";
const SESSION_SECONDS = 7 * 24 * 60 * 60;

const account = (user: string) => object<Account>("account", user);

export const requireSession: MiddlewareHandler<App> = async (c, next) => {
  const [user = "", token = ""] = getCookie(c, COOKIE)?.split(".") ?? [];
  const id = await sessionId(token);
  const preferences = NAME.test(user) && (await account(user).session(id));
  if (!preferences) return c.text("Log in first.", 401);
  c.set("session", { ...preferences, user, id });
  c.header("cache-control", "no-store");
  await next();
};

export const login = new Hono<App>();

login.post("/register", async (c) => {
  const { user, password, preferences } = await readForm(c);
  await account(user).register(await hashPassword(password), preferences);
  await startSession(c, user);
  return c.json({ user }, 201);
});

login.post("/login", async (c) => {
  const { user, password } = await readForm(c);
  const stored = await account(user).attemptLogin();
  if (!stored || !(await verifyPassword(password, stored))) return c.text("Wrong name or password.", 401);
  await startSession(c, user);
  return c.json({ user });
});

login.post("/logout", requireSession, async (c) => {
  await account(c.var.session.user).endSession(c.var.session.id);
  deleteCookie(c, COOKIE);
  return c.body(null, 204);
});

login.get("/me", requireSession, async (c) => {
  const { user, locale, timeZone } = c.var.session;
  return c.json({ user, locale, timeZone, orgs: await account(user).orgs() });
});

login.put("/me", requireSession, async (c) => {
  await account(c.var.session.user).setPreferences(await jsonOf(c));
  return c.body(null, 204);
});

async function readForm(c: Context<App>) {
  const { user, password, ...preferences } = await jsonOf<{ user: unknown; password: unknown } & Partial<Preferences>>(c);
  return { user: checkName(user, "A name"), password: checkText(password, "A password", 8, 256), preferences };
}

async function startSession(c: Context<App>, user: string): Promise<void> {
  const token = randomHex(32);
  await account(user).startSession(await sessionId(token), SESSION_SECONDS);
  // The page's origin shows HTTPS even if a proxy has terminated it.
  const secure = (c.req.header("origin") ?? c.req.url).startsWith("https:");
  setCookie(c, COOKIE, `${user}.${token}`, { httpOnly: true, sameSite: "Lax", secure, maxAge: SESSION_SECONDS });
}

async function sessionId(token: string): Promise<string> {
  return toHex(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(token)));
}
