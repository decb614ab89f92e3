// What `as-built.js` has the handler's modules import: the guest's `Intl`, and where they say which locales they name.

import { Named } from "../bin/intl/named.js";
import * as dates from "../src/intl/dates.js";
import { intlOf } from "../src/intl/install.js";
import * as numbers from "../src/intl/numbers.js";
import * as order from "../src/intl/order.js";
import { tables } from "../src/intl/tables.js";

export const PARTS = { dates, numbers, order };
export const Intl = intlOf(PARTS);
export const named = new Named();

tables.find = (kind, name) => named.find(kind, name);
