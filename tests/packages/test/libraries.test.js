// `stripe`, `jose` and `yjs` in a shard handler. Node.js's own cryptography checks the signatures.

import assert from "node:assert/strict";
import { createHmac, createSecretKey, generateKeyPairSync, randomBytes, sign, verify } from "node:crypto";
import { after, before, describe, it } from "node:test";

import * as Y from "yjs";

import { sendJson, startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

const encodePart = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

function hmacSigner() {
  const key = createSecretKey(randomBytes(32));
  const jwk = key.export({ format: "jwk" });
  const mac = (data) => createHmac("sha256", key).update(data).digest();
  return { signingKey: jwk, verifyingKey: jwk, sign: mac, verify: (data, signature) => mac(data).equals(signature) };
}

function keyPairSigner(type, options) {
  const { privateKey, publicKey } = generateKeyPairSync(type, options);
  return {
    signingKey: privateKey.export({ type: "pkcs8", format: "pem" }),
    verifyingKey: publicKey.export({ format: "jwk" }),
    sign: (data) => sign("sha256", Buffer.from(data), { key: privateKey, dsaEncoding: "ieee-p1363" }),
    verify: (data, signature) => verify("sha256", Buffer.from(data), { key: publicKey, dsaEncoding: "ieee-p1363" }, signature),
  };
}

const SIGNERS = {
  HS256: hmacSigner(),
  RS256: keyPairSigner("rsa", { modulusLength: 2048 }),
  ES256: keyPairSigner("ec", { namedCurve: "P-256" }),
};

describe("a shard handler", { timeout: 600_000 }, () => {
  let node, stripe;
  const call = (method, body) => node.call("libraries", "ada", method, body);

  before(async () => {
    node = await TestNode.start();
    stripe = await startMock(({ body }, response) => {
      sendJson(response, 200, { id: "pi_1", object: "payment_intent", amount: Number(new URLSearchParams(body).get("amount")) });
    });
    await node.deploy("libraries", "handlers/libraries.ts", "--state-scope", "object", "--config", `STRIPE_PORT=${stripe.port}`, ...stripe.grant);
  });
  after(async () => {
    stripe?.stop();
    await node?.stop();
  });

  it("sends a request with stripe", async () => {
    assert.deepEqual(await call("charge", 900), { id: "pi_1", amount: 900 });
    const [{ method, path, headers, body }] = stripe.requests;
    assert.deepEqual([method, path, headers.authorization], ["POST", "/v1/payment_intents", "Bearer sk_test_key"]);
    assert.deepEqual(Object.fromEntries(new URLSearchParams(body)), { amount: "900", currency: "eur", "metadata[order]": "ada" });
  });

  it("checks a webhook's signature with stripe", async () => {
    const payload = JSON.stringify({ id: "evt_1", object: "event", type: "payment_intent.succeeded" });
    const time = Math.floor(Date.now() / 1000);
    const signature = `t=${time},v1=${createHmac("sha256", "whsec_test").update(`${time}.${payload}`).digest("hex")}`;
    assert.equal(await call("webhook", { payload, signature }), "payment_intent.succeeded");
    await assert.rejects(call("webhook", { payload: payload.replace("evt_1", "evt_2"), signature }), /400 .*wrong signature/);
  });

  for (const [alg, signer] of Object.entries(SIGNERS)) {
    it(`signs a token with jose and ${alg}`, async () => {
      const [header, payload, signature] = (await call("sign", { alg, key: signer.signingKey })).split(".");
      assert.ok(signer.verify(`${header}.${payload}`, Buffer.from(signature, "base64url")));
      assert.equal(JSON.parse(Buffer.from(payload, "base64url")).sub, "ada");
    });

    it(`verifies a token with jose and ${alg}`, async () => {
      const content = (sub) => `${encodePart({ alg })}.${encodePart({ sub })}`;
      const signature = signer.sign(content("bob")).toString("base64url");
      const verified = (sub) => call("verify", { alg, key: signer.verifyingKey, token: `${content(sub)}.${signature}` });
      assert.equal(await verified("bob"), "bob");
      await assert.rejects(verified("eve"), /400 .*ERR_JWS_SIGNATURE_VERIFICATION_FAILED/);
    });
  }

  it("merges concurrent edits with yjs", async () => {
    const [first, second] = [new Y.Doc(), new Y.Doc()];
    first.getText().insert(0, "Grüße 👋");
    second.getText().insert(0, "hello");
    for (const document of [first, second, first]) {
      const merged = await call("edit", Buffer.from(Y.encodeStateAsUpdate(document)).toString("base64"));
      Y.applyUpdate(document, Buffer.from(merged, "base64"));
    }
    assert.match(first.getText().toString(), /^(Grüße 👋✓hello|helloGrüße 👋✓)✓✓$/);
    assert.equal(first.getText().toString(), `${second.getText().toString()}✓`);
  });
});
