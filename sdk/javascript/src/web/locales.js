// In each component: nothing that goes by a locale gives a wrong answer. Where a handler uses some, `bin/intl/named.js` makes this file.

import { install } from "../intl/install.js";

install({});
