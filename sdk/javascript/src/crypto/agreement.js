// The parts that ECDH and X25519 share.

/** @import { Algorithm, Key, Operations } from "./types.js" */

import { firstBits } from "./bytes.js";
import { invalidAccess } from "./errors.js";
import { required } from "./idl.js";
import { toKey } from "./key.js";

/**
 * @param {(privateKey: Key, publicKey: Key) => Uint8Array} sharedSecret
 * @returns {Pick<Algorithm, "usages"> & Pick<Operations, "deriveBits">}
 */
export const keyAgreement = (sharedSecret) => ({
  usages: { private: ["deriveKey", "deriveBits"], public: [] },
  deriveBits(parameters) {
    const peer = required(parameters, "public", toKey);
    return (key, bits) => {
      if (peer.type !== "public" || peer.algorithm !== key.algorithm || peer.details.namedCurve !== key.details.namedCurve) {
        throw invalidAccess(`"public" must be a public ${key.algorithm.name} key on the same curve`);
      }
      return firstBits(sharedSecret(key, peer), bits);
    };
  },
});
