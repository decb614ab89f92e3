// A login service: it tells its key as OpenID Connect has it, and signs tokens.

import { generateKeyPairSync, sign } from "node:crypto";
import { createServer } from "node:http";

/** How long its tokens are good. */
const GOOD_FOR_S = 600;

/** Starts one. */
export async function issuer() {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const keys = [{ ...publicKey.export({ format: "jwk" }), kid: "one", alg: "EdDSA", use: "sig" }];
  const server = createServer((request, response) => {
    const told = request.url === "/keys" ? { keys } : { issuer: address, jwks_uri: `${address}/keys` };
    response.setHeader("content-type", "application/json").end(JSON.stringify(told));
  });
  await new Promise((ready) => server.listen(0, "127.0.0.1", () => ready(undefined)));
  const address = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
  return {
    address,
    /**
     * @param {string} sub who calls
     * @param {string} aud the workload
     */
    token(sub, aud) {
      const claims = { iss: address, sub, aud, exp: Math.floor(Date.now() / 1000) + GOOD_FOR_S };
      const signed = [{ alg: "EdDSA", kid: "one" }, claims]
        .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
        .join(".");
      return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
    },
    close() {
      server.close();
      server.closeAllConnections();
    },
  };
}
