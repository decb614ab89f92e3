"""A cluster of node processes on loopback addresses."""

import json
import os
import signal
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
BINARY = REPOSITORY / os.environ.get("SHARDLOOM_BIN", "target/debug/shardloom")
GUESTS = REPOSITORY / os.environ.get("SHARDLOOM_GUESTS", "target/guests")
PORT = 23180
SHARDS = 64
WAIT_S_MAX = 60


def until(condition):
    deadline = time.monotonic() + WAIT_S_MAX
    while time.monotonic() < deadline:
        with suppress(FileNotFoundError, subprocess.CalledProcessError):
            if result := condition():
                return result
        time.sleep(0.05)
    raise AssertionError(f"the condition was not met within {WAIT_S_MAX} s")


class Cluster:
    def __init__(self, resources, numbers=(1, 2, 3)):
        """Starts the nodes. Closing the `ExitStack` stops them."""
        self._resources = resources
        self._directory = Path(resources.enter_context(tempfile.TemporaryDirectory()))
        self._env = {**os.environ, "XDG_CONFIG_HOME": str(self._directory)}
        # Concurrent test runs have other process IDs, and so other addresses.
        network = f"127.{(os.getpid() >> 8) % 250 + 2}.{os.getpid() % 256}"
        first, *others = hosts = [f"{network}.{number}" for number in numbers]
        self.urls = [f"http://{host}:{PORT}" for host in hosts]

        self.processes = [self._start(first, "--bootstrap", "--shards", str(SHARDS))]
        token_file = self._directory / first / "admin.token"
        self._env["SHARDLOOM_ADMIN_TOKEN"] = until(token_file.read_text).strip()
        for host in others:
            token = until(lambda: self.command("token", "create"))["token"]
            self.processes.append(self._start(host, "--join", f"{first}:{PORT + 1}", "--token", token))
        until(self._is_healthy)

    def command(self, *arguments):
        command = [BINARY, *arguments, "--json", "--server", self.urls[0]]
        return json.loads(subprocess.run(command, env=self._env, check=True, capture_output=True).stdout)

    def pause(self, index):
        """Returns when all threads have stopped. They can answer requests for a moment after the signal."""
        node = self.processes[index]
        node.send_signal(signal.SIGSTOP)
        until(lambda: os.waitid(os.P_PID, node.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT))

    def resume(self, index):
        self.processes[index].send_signal(signal.SIGCONT)

    def kill(self, index):
        self.processes[index].kill()
        self.processes[index].wait()

    def _start(self, host, *flags):
        command = [BINARY, "node", "--data", self._directory / host, "--name", f"node-{host[-1]}", *flags]
        for offset, flag in enumerate(["--http", "--peer", "--gossip"]):
            command += [flag, f"{host}:{PORT + offset}"]
        node = subprocess.Popen(command, env=self._env, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT)
        self._resources.enter_context(node)
        self._resources.callback(node.kill)
        return node

    def _is_healthy(self):
        status = self.command("status")
        voters = [node for node in status["nodes"] if node["role"] != "learner"]
        held = [node["shards_held"] for node in voters]
        return held == [SHARDS] * len(self.urls) and status["moves"]["in_flight"] == 0
