// The link from the host's interfaces to `world.js`. Importing it directly would be a cycle, because it imports the SDK.

/** @type {{ world?: { underWay?: { attempts?: import("./questions.js").Attempts, isClosed?: boolean } } }} */
export const current = {};
