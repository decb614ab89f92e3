// Events of a class, whose data is JSON.

import * as feed from "../feed.js";
import { stringify } from "./encoding.js";

export { recheck } from "../feed.js";

/** @type {(name: string, data: unknown) => string} */
const encoded = (name, data) => stringify(data ?? null, `the data of the event ${name}`);

/** @type {(name: string, data: unknown) => void} */
export const publish = (name, data) => feed.publish(name, encoded(name, data));

/** @type {(name: string, data: unknown) => void} */
export const hint = (name, data) => feed.hint(name, encoded(name, data));
