"""Does with the Python library what the example `follow` of the Rust library does."""

import json
import os
import sys

from shardloom_client import Client

client = Client(os.environ["SHARDLOOM_SERVER"].split(","))
headers = {"authorization": f"Bearer {os.environ['SHARDLOOM_TOKEN']}"}
question = sys.argv[1:]
print(json.dumps(["answer", None, client.ask(*question, headers=headers).text, None]), flush=True)
for update in client.follow(*question, headers=headers, on_break=lambda why: print("break:", why, file=sys.stderr)):
    print(json.dumps([update.kind, update.topic, update.data, update.id]), flush=True)
