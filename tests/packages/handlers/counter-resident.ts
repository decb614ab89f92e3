// The counter of a new project as a resident class, for `bench/classes.js`.

import Counter from "../../../sdk/templates/typescript/handler.ts";

export default class ResidentCounter extends Counter {
  static settings = { resident: true };
}
