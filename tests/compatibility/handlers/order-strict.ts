// The recorded TypeScript workflow, in strict mode.

import Order from "./order.ts";

export default class StrictOrder extends Order {
  static strict = true;
}
