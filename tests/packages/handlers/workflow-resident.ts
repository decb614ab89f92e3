import Cases from "./workflow-cases.ts";

export default class ResidentCases extends Cases {
  static settings = { resident: true };
}
