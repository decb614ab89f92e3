// Who has sent a call. On Shardloom the header is the host's: no caller can set it.

/** The workload and the key whose message a call is; undefined where it is none. */
export function senderOf(headers) {
  return objectOf(/^message (.+) (.*)$/.exec(fromOf(headers)));
}

/** The workload and the key whose question a call is; neither where all objects are asked; undefined for any other call. */
export function askerOf(headers) {
  const from = fromOf(headers);
  return from === "question" ? {} : objectOf(/^question (.+) (.*)$/.exec(from));
}

/** The id of the socket whose message, or whose end, a call is; undefined for any other call. */
export function socketOf(headers) {
  return /^socket (.+)$/.exec(fromOf(headers))?.[1];
}

/** The frame type of a WebSocket message, "text" or "binary"; undefined for any other call. */
export function frameOf(headers) {
  return headers.find(([name]) => name === "shardloom-frame")?.[1];
}

function fromOf(headers) {
  return headers.find(([name]) => name === "shardloom-from")?.[1] ?? "";
}

/** The key is percent-encoded, so that the last blank is the one before it. */
function objectOf(found) {
  if (found === null) return undefined;
  try {
    return { workload: found[1], key: decodeURIComponent(found[2]) };
  } catch {
    return undefined;
  }
}
