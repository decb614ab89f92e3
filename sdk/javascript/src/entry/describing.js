// Makes the top-level code that follows see an empty configuration.

import { setStarting } from "../starting.js";

setStarting("description");
