// A shard handler that uses `stripe`, `jose` and `yjs`.

import { config, Invalid, json, methods, state } from "@shardloom/guest";
import * as jose from "jose";
import Stripe from "stripe";
import * as Y from "yjs";

const stripe = () => new Stripe("sk_test_key", { protocol: "http", host: "127.0.0.1", port: Number(config("STRIPE_PORT")) });

export const handler = methods({
  async charge(request) {
    const intent = await stripe().paymentIntents.create({ amount: Number(request.json()), currency: "eur", metadata: { order: request.key } });
    return json({ id: intent.id, amount: intent.amount });
  },

  async webhook(request) {
    const { payload, signature } = request.json() as { payload: string; signature: string };
    try {
      return json((await stripe().webhooks.constructEventAsync(payload, signature, "whsec_test")).type);
    } catch (error) {
      throw error instanceof Stripe.errors.StripeSignatureVerificationError ? new Invalid("wrong signature") : error;
    }
  },

  async sign(request) {
    const { alg, key } = request.json() as { alg: string; key: jose.JWK | string };
    const imported = typeof key === "string" ? await jose.importPKCS8(key, alg) : await jose.importJWK(key, alg);
    return json(await new jose.SignJWT().setProtectedHeader({ alg }).setSubject(request.key).setExpirationTime("1h").sign(imported));
  },

  async verify(request) {
    const { alg, key, token } = request.json() as { alg: string; key: jose.JWK; token: string };
    try {
      return json((await jose.jwtVerify(token, await jose.importJWK(key, alg))).payload.sub ?? null);
    } catch (error) {
      throw error instanceof jose.errors.JOSEError ? new Invalid(error.code) : error;
    }
  },

  /** Merges a client's update, appends a mark, and returns the whole document as an update. */
  edit(request) {
    const document = new Y.Doc();
    const stored = state.get("document");
    if (stored) Y.applyUpdate(document, stored);
    Y.applyUpdate(document, Buffer.from(String(request.json()), "base64"));
    const text = document.getText();
    text.insert(text.length, "✓");
    const update = Y.encodeStateAsUpdate(document);
    state.set("document", update);
    return json(Buffer.from(update).toString("base64"));
  },
});
