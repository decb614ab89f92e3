// Replaces the engine's methods that ignore their locale. If a handler uses one, the build passes them `intl/index.js` here.

import { install } from "../intl/install.js";

install();
