// The routes that register users, and log them in and out.

import { type Context, Hono } from "hono";
import { HTTPException } from "hono/http-exception";

import { hashPassword, verifyPassword } from "./password.ts";
import { account, type App, endSession, startSession, USER_NAME } from "./session.ts";

export const login = new Hono<App>();

login.post("/register", async (c) => {
  const { user, password } = await readCredentials(c);
  await account(user).register(await hashPassword(password));
  await startSession(c, user);
  return c.json({ user }, 201);
});

login.post("/login", async (c) => {
  const { user, password } = await readCredentials(c);
  const stored = await account(user).attemptLogin();
  if (!stored || !(await verifyPassword(password, stored))) return c.text("Wrong name or password.", 401);
  await startSession(c, user);
  return c.json({ user });
});

login.post("/logout", async (c) => {
  await endSession(c);
  return c.body(null, 204);
});

async function readCredentials(c: Context<App>): Promise<{ user: string; password: string }> {
  const { user, password } = (await c.req.json<Record<string, unknown> | null>().catch(() => null)) ?? {};
  if (typeof user !== "string" || !USER_NAME.test(user)) {
    throw new HTTPException(400, { message: "A name must have 1 to 32 lowercase letters, digits or hyphens." });
  }
  if (typeof password !== "string" || password.length < 8 || password.length > 256) {
    throw new HTTPException(400, { message: "A password must have 8 to 256 characters." });
  }
  return { user, password };
}
