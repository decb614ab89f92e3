"""Makes calls with the Python client or with `http.client`: client.py KIND ORIGIN WORKLOAD KEY COUNT."""

import http.client
import json
import sys
from pathlib import Path
from urllib.parse import urlsplit


def main(kind: str, origin: str, workload: str, key: str, count: str) -> None:
    if kind == "plain":
        connection = http.client.HTTPConnection(urlsplit(origin).netloc)
        for _ in range(int(count)):
            connection.request("POST", f"/v1/call/{workload}/{key}?method=get", b"[]")
            json.load(connection.getresponse())
        return
    sys.path.insert(0, str(Path(__file__).parents[4] / "sdk/client-python"))
    from shardloom_client import Client

    stub = Client([origin]).object(workload, key)
    for _ in range(int(count)):
        stub.get()


main(*sys.argv[1:])
