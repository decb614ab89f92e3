"""The wasi:http 0.2 code that `shardloom_guest` and `shardloom_http` share. It is not a public API.

In reading order: `body` holds a message's body, `waiting` lets the same code block or await, `wire` reads and
writes streams, `slots` limits open requests, `pending` waits for a response, `exchange` sends a request,
`client` adds redirects, and `opener` connects urllib.
"""
