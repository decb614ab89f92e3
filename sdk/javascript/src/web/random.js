// `Math.random` of each component. What QuickJS has of its own goes on from where the build left it: the same numbers in each instance.

import { fillRandom } from "../crypto/random.js";

/** A number from 0 to 1 has room for 53 bits. */
Math.random = () => {
  const [high, low] = new Uint32Array(fillRandom(new Uint8Array(8)).buffer);
  return ((high >>> 5) * 2 ** 26 + (low >>> 6)) / 2 ** 53;
};
