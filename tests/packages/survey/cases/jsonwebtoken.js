import jwt from "jsonwebtoken";

import { certificate, ec, rsa } from "../../../../sdk/javascript/test/node-modules/keys.js";

export const work = "Sign and verify HS256, RS256, PS256 and ES384 tokens";
export const expected = [["ada", "ada", "ada", "ada"], "invalid signature"];

export async function run() {
  const sign = (algorithm, key) => jwt.sign({ sub: "ada" }, key, { algorithm, expiresIn: "1h" });
  const keys = [["HS256", "secret", "secret"], ["RS256", rsa, rsa], ["PS256", rsa, rsa], ["ES384", ec, certificate]];
  return [
    keys.map(([algorithm, signingKey, verifyingKey]) => jwt.verify(sign(algorithm, signingKey), verifyingKey).sub),
    await new Promise((resolve) => jwt.verify(sign("HS256", "secret"), "other", (error) => resolve(error?.message))),
  ];
}
