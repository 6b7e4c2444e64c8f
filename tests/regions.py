#!/usr/bin/env python3
"""Rehearses docs/standby.md, and reports the data loss and the time to recover. Requires root and `ip`.

    tests/regions.py [CONCLAVE]

Each region is a network namespace with its nodes, its clients, and its own KMS and bucket (moto, on the namespace's
loopback). The only link between them delays each packet by 75 ms. Neither namespace has a route to anything else, and both
disappear when the script exits.

Three nodes in the east serve writers, with a standby in the west. Then the link, the eastern nodes, their KMS and their
bucket are lost at once. The west recovers, grows to three nodes and resumes backups. Finally the cluster moves back.
"""

import base64
import ctypes
import fcntl
import http.client
import json
import os
import queue
import re
import shutil
import signal
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

ONE_WAY_DELAY_S = 0.075
WRITERS = 4
LOAD_S = 10
TIMEOUT_S = 90
# No write that was acknowledged this long before the disaster may be lost.
LOSS_MAX_S = 2.0

REPOSITORY = Path(__file__).resolve().parent.parent
MOTO_PORT = 5000
CLONE_NEWNET, TUNSETIFF, IFF_TUN_WITHOUT_HEADER = 0x40000000, 0x400454CA, 0x1001
LIBC = ctypes.CDLL(None, use_errno=True)
STARTED = time.monotonic()

Result = TypeVar("Result")


def main() -> None:
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    binary = Path(sys.argv[1] if len(sys.argv) > 1 else target / "debug/conclave").resolve()
    moto = run(REPOSITORY / "scripts/install-moto").strip()
    # A proxy or an AWS setting of this host must not reach the programs.
    path = f"{binary.parent}:{os.environ['PATH']}"
    directory = Path(tempfile.mkdtemp(prefix="conclave-regions-"))
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(directory), AWS_EC2_METADATA_DISABLED="true")
    os.environ.update(AWS_ACCESS_KEY_ID="unchecked", AWS_SECRET_ACCESS_KEY="unchecked")
    os.chdir(directory)
    os.umask(0o077)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    east, west = Region("east", 1, moto), Region("west", 2, moto)
    link = Link(east, west)
    try:
        set_up(east, west)
        load = lose_region(east, west, link)
        fail_over(west, load)
        fail_back(east, west, link)
    except BaseException:
        print(f"failed; the logs are in {directory}", file=sys.stderr)
        raise
    finally:
        east.kill_all()
        west.kill_all()
    shutil.rmtree(directory)
    step("passed")


def set_up(east: "Region", west: "Region") -> None:
    step("start three nodes in the east")
    hosts = " ".join(region.host(node) for region in (east, west) for node in region.nodes)
    with east.entered():
        run("env", f"NODES={' '.join(east.nodes + west.nodes)}", f"HOSTS={hosts}", REPOSITORY / "deployment/make-keys", "keys")
    for seal_key in Path("keys").glob("*/seal.key"):
        seal_key.unlink()
    east.start_aws()
    west.start_aws()
    for node in east.nodes:
        east.start(node, east.members(), archive="audit")
    eventually(lambda: east.cli("seal", "init", "--key-shares", "3", "--key-threshold", "2", "--output", "recovery-keys"))
    eventually(lambda: east.cli("health"))

    step("add a standby in the west, with a slot in the western KMS")
    west.start("west-1", east.members() | west.members(1))
    east.cli("cluster", "add", "--standby", "west-1")
    add_slot(west, "west-1")
    west.kill("west-1")
    west.start("west-1", east.members() | west.members(1))
    eventually(lambda: west.cli("health", at="west-1"))
    print(east.cli("seal", "test"), end="")
    Path("audit-keys.txt").write_text(east.cli("audit", "key"))
    eventually(lambda: east.require_objects("backups/"))


def add_slot(region: "Region", node: str) -> None:
    """Unseals a node that can open no slot, and adds one for its region's key."""
    eventually(lambda: region.cli("seal", "unseal", "--file", "recovery-keys", at=node))
    eventually(lambda: region.cli("health", at=node))
    region.cli("seal", "add", region.slot, "--unseal-keys", "recovery-keys", at=node)


def lose_region(east: "Region", west: "Region", link: "Link") -> "Load":
    step(f"write in the east for {LOAD_S} s, then lose the region")
    load, lags_ms = Load(east, east.leader(), "before"), []
    while time.monotonic() < load.started + LOAD_S:
        time.sleep(0.5)
        lags_ms.append(east.request(east.leader(), "/conclave/v1/cluster/standbys")["standbys"][0]["lag_ms"])
    link.is_up = False
    load.interrupted = time.monotonic()
    east.kill_all()
    load.stop()
    rate = len(load.acknowledged) / (load.interrupted - load.started)
    report(f"load: {rate:.0f} puts per second; reported lag: median {sorted(lags_ms)[len(lags_ms) // 2]} ms, maximum {max(lags_ms)} ms")
    assert ONE_WAY_DELAY_S <= max(lags_ms) / 1000 < LOSS_MAX_S, lags_ms
    # A standby without a quorum serves nothing.
    assert fails(lambda: west.cli("get", "before/0/0", "--timeout", "2s", at="west-1"))
    return load


def fail_over(west: "Region", load: "Load") -> None:
    step("recover in the west")
    decided = time.monotonic()
    west.stop("west-1")
    west.cli("cluster", "recover", "--yes", "--config", "west-1.toml")
    west.start("west-1", west.members(), archive="audit")
    eventually(lambda: west.put("west-1", "after/first"))
    report(f"first write after {time.monotonic() - decided:.1f} s")
    for node in west.nodes[1:]:
        west.start(node, west.members(), archive="audit")
        west.cli("cluster", "add", node, at="west-1")
        west.cli("cluster", "promote", node, at="west-1")
    eventually(lambda: west.cli("health"))
    report(f"three voters after {time.monotonic() - decided:.1f} s")
    with open("audit-keys.txt", "a") as keys:
        keys.write(west.cli("audit", "key"))
    west.cli("seal", "remove", "east-1st", "--yes", "--unseal-keys", "recovery-keys")
    resume_backups_and_archive(west)
    report(f"a verified backup and a new archive after {time.monotonic() - decided:.1f} s")

    lost = load.lost_in(west)
    window_s = load.interrupted - min(lost, default=load.interrupted)
    report(f"lost: {len(lost)} of {len(load.acknowledged)} acknowledged puts, all from the last {1000 * window_s:.0f} ms")
    assert window_s < LOSS_MAX_S


def resume_backups_and_archive(region: "Region") -> None:
    s3 = ("--set", "aws.credentials=environment", "--set", f"s3.endpoint=http://127.0.0.1:{MOTO_PORT}")
    region.cli("audit", "archive", "--begin", f"s3://{region.name}/audit", *s3)
    keys = ("--key", Path("audit-keys.txt").read_text())
    eventually(lambda: region.cli("backup", "verify", f"s3://{region.name}/backups", "--latest", *keys, *s3))
    region.require_objects("audit/")


def fail_back(east: "Region", west: "Region", link: "Link") -> None:
    step("the east returns with its old disks, and must not disturb the new cluster")
    link.is_up = True
    load = Load(west, "west-1", "during")
    east.start_aws()
    for node in east.nodes:
        east.start(node, east.members())
    # The old nodes elect a leader, but the old KMS key is gone.
    eventually(lambda: east.leader(sealed=True))
    assert fails(lambda: east.cli("get", "before/0/0", "--timeout", "2s"))

    step("save a write that only the old cluster has")
    eventually(lambda: east.cli("seal", "unseal", "--file", "recovery-keys"))
    eventually(lambda: east.put("east-1", "only/east"))
    east.cli("backup", "-o", "old.backup")
    west.cli("backup", "recover", "old.backup", "only/east", "--force", "--activate")
    assert west.cli("get", "only/east").strip() == "only/east"

    step("fail back under load")
    east.slot = "east-2nd"
    for node in east.nodes:
        east.kill(node)
        shutil.rmtree(node)
    for node in east.nodes:
        east.start(node, west.members() | east.members(), archive="audit")
        west.cli("cluster", "add", node)
    add_slot(east, "east-1")
    eventually(lambda: east.cli("health"))
    for node in east.nodes:
        west.cli("cluster", "promote", node)
    west.cli("cluster", "transfer", "east-1")
    load.stop()
    assert not load.errors, load.errors

    step("turn the west into a standby again")
    for node in west.nodes:
        east.cli("cluster", "remove", node, "--yes")
        west.kill(node)
        shutil.rmtree(node)
    west.start("west-1", east.members() | west.members(1))
    east.cli("cluster", "add", "--standby", "west-1")
    eventually(lambda: west.cli("health", at="west-1"))
    with open("audit-keys.txt", "a") as keys:
        keys.write(east.cli("audit", "key"))
    resume_backups_and_archive(east)
    print(east.cli("cluster", "list"), end="")
    east.cli("cluster", "verify")
    assert load.acknowledged and not load.lost_in(east)
    report(f"failback: {len(load.acknowledged)} puts, none failed and none lost")


class Region:
    """A network namespace, and the processes in it."""

    def __init__(self, name: str, number: int, moto: str) -> None:
        self.name, self.number, self.moto = name, number, moto
        self.nodes = [f"{name}-{position}" for position in (1, 2, 3)]
        self.slot, self.key_arn = f"{name}-1st", ""
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        check_errno(LIBC.unshare(CLONE_NEWNET))
        self.namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.tunnel = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.tunnel, TUNSETIFF, struct.pack("16sH22x", b"link0", IFF_TUN_WITHOUT_HEADER))
        for device in ("lo", "link0"):
            run("ip", "link", "set", device, "up")
        for node in self.nodes:
            run("ip", "address", "add", f"{self.host(node)}/16", "dev", "link0")

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Moves the calling thread into the namespace. Its sockets and child processes stay there."""
        previous = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        check_errno(LIBC.setns(self.namespace, CLONE_NEWNET))
        try:
            yield
        finally:
            check_errno(LIBC.setns(previous, CLONE_NEWNET))
            os.close(previous)

    def host(self, node: str) -> str:
        return f"10.0.{self.number}.{node[-1]}"

    def members(self, count: int = 3) -> dict[str, str]:
        return {node: f"{self.host(node)}:8201" for node in self.nodes[:count]}

    def start_aws(self) -> None:
        """Starts an empty KMS and S3, and creates a key and a bucket."""
        self.spawn(f"{self.name}-aws", self.moto, "--host", "127.0.0.1", "--port", str(MOTO_PORT))
        headers = {"X-Amz-Target": "TrentService.CreateKey", "Content-Type": "application/x-amz-json-1.1"}
        key = eventually(lambda: self.aws("kms", "POST", "/", "{}", headers))
        self.key_arn = json.loads(key)["KeyMetadata"]["Arn"]
        self.aws("s3", "PUT", f"/{self.name}")

    def aws(self, service: str, method: str, path: str, body: str = "", headers: dict[str, str] | None = None) -> str:
        # moto takes the service and the region from this header.
        authorization = f"AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/{service}/aws4_request, SignedHeaders=host, Signature=0"
        with self.entered():
            connection = http.client.HTTPConnection("127.0.0.1", MOTO_PORT, timeout=30)
            return exchange(connection, method, path, body, {"Authorization": authorization, **(headers or {})})

    def require_objects(self, prefix: str) -> None:
        listing = self.aws("s3", "GET", f"/{self.name}?list-type=2&prefix={prefix}")
        assert re.search("<Key>", listing), f"there is nothing in {prefix}"

    def start(self, node: str, members: dict[str, str], archive: str = "") -> None:
        """Starts a node. With `archive`, it also takes backups."""
        host, nodes = self.host(node), ", ".join(f'{{ name = "{name}", address = "{at}" }}' for name, at in members.items())
        config = f"""
            node_name = "{node}"
            data_dir = "{node}"
            api.listen = "{host}:8200"
            metrics.listen = "{host}:8202"
            cluster = {{ listen = "{host}:8201", nodes = [{nodes}] }}
            tls.api_certificate = "keys/{node}/api.pem"
            tls.api_private_key = "keys/{node}/api.key"
            tls.client_authority = "keys/{node}/client-ca.pem"
            tls.node_certificate = "keys/{node}/node.pem"
            tls.node_private_key = "keys/{node}/node.key"
            tls.node_authority = "keys/{node}/node-ca.pem"
            grants.file = "{REPOSITORY}/deployment/grants.toml"
            seal.awskms.{self.slot} = {{ key = "{self.key_arn}", endpoint = "http://127.0.0.1:{MOTO_PORT}" }}
            aws = {{ credentials = "environment", region = "us-east-1" }}
        """
        if archive:
            config += f"""
                s3.endpoint = "http://127.0.0.1:{MOTO_PORT}"
                backup = {{ to = "s3://{self.name}/backups", every = "15s" }}
                audit.archive = "s3://{self.name}/{archive}"
            """
        Path(f"{node}.toml").write_text(config)
        self.spawn(node, "conclave", "server", "--config", f"{node}.toml")

    def spawn(self, name: str, *command: str) -> None:
        with self.entered(), open(f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, name: str) -> None:
        self.processes[name].terminate()
        self.processes.pop(name).wait()

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes.pop(name).wait()

    def kill_all(self) -> None:
        for process in self.processes.values():
            process.kill()
        for name in list(self.processes):
            self.kill(name)

    def cli(self, *arguments: str, at: str = "") -> str:
        """Runs the CLI in this region, against one of its nodes or all of them."""
        addresses = ",".join(f"https://{self.host(node)}:8200" for node in ([at] if at else self.nodes))
        files = ("CA=keys/client/node-ca.pem", "CLIENT_CERT=keys/client/client.pem", "CLIENT_KEY=keys/client/client.key")
        with self.entered():
            return run("env", *(f"CONCLAVE_{name}" for name in (f"ADDRESSES={addresses}", *files)), "conclave", *arguments)

    def connect(self, node: str) -> http.client.HTTPSConnection:
        tls = ssl.create_default_context(cafile="keys/client/node-ca.pem")
        tls.load_cert_chain("keys/client/client.pem", "keys/client/client.key")
        connection = http.client.HTTPSConnection(self.host(node), 8200, timeout=30, context=tls)
        with self.entered():
            connection.connect()
        return connection

    def request(self, node: str, path: str) -> Any:
        return json.loads(exchange(self.connect(node), "GET", path, "", {}))

    def put(self, node: str, name: str) -> None:
        setec(self.connect(node), "put", Name=name, Value=encode(name))

    def leader(self, sealed: bool = False) -> str:
        for node in self.nodes:
            status = self.request(node, "/conclave/v1/status")
            if status["role"] == "leader" and status["sealed"] == sealed:
                return node
        raise AssertionError(f"the {self.name} has no leader")


class Link:
    """Carries packets between the regions' TUN devices, because not every kernel has netem."""

    def __init__(self, first: Region, second: Region) -> None:
        self.is_up = True
        for source, destination in ((first, second), (second, first)):
            packets: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
            threading.Thread(target=self.receive, args=(source.tunnel, packets), daemon=True).start()
            threading.Thread(target=self.deliver, args=(destination.tunnel, packets), daemon=True).start()

    def receive(self, tunnel: int, packets: "queue.SimpleQueue[tuple[float, bytes]]") -> None:
        while True:
            packet = os.read(tunnel, 65536)
            packets.put((time.monotonic() + ONE_WAY_DELAY_S, packet))

    def deliver(self, tunnel: int, packets: "queue.SimpleQueue[tuple[float, bytes]]") -> None:
        while True:
            due, packet = packets.get()
            time.sleep(max(0, due - time.monotonic()))
            # Packets that are in flight when the link fails are lost too.
            if self.is_up:
                os.write(tunnel, packet)


class Load:
    """Writers that each put new secrets, one at a time, until they are stopped or a request fails."""

    def __init__(self, region: Region, node: str, prefix: str) -> None:
        self.started = self.interrupted = time.monotonic()
        self.acknowledged: dict[str, float] = {}
        self.errors: list[Exception] = []
        self.is_stopping = False
        arguments = [(region.connect(node), f"{prefix}/{writer}") for writer in range(WRITERS)]
        self.writers = [threading.Thread(target=self.write, args=pair, daemon=True) for pair in arguments]
        for writer in self.writers:
            writer.start()

    def write(self, connection: http.client.HTTPSConnection, prefix: str) -> None:
        number = 0
        while not self.is_stopping:
            name = f"{prefix}/{number}"
            try:
                setec(connection, "put", Name=name, Value=encode(name))
            except (OSError, http.client.HTTPException) as error:
                self.errors.append(error)
                return
            self.acknowledged[name] = time.monotonic()
            number += 1
            time.sleep(0.01)

    def stop(self) -> None:
        self.is_stopping = True
        for writer in self.writers:
            writer.join()

    def lost_in(self, region: Region) -> list[float]:
        """Reads every acknowledged put, and returns the times of those that are missing."""
        connection, lost = region.connect(region.leader()), []
        for name, acknowledged in self.acknowledged.items():
            try:
                assert setec(connection, "get", Name=name)["Value"] == encode(name), name
            except http.client.HTTPException as error:
                assert error.args[0] == 404, error
                lost.append(acknowledged)
        return lost


def setec(connection: http.client.HTTPConnection, method: str, **fields: str) -> Any:
    headers = {"Content-Type": "application/json", "Sec-X-Tailscale-No-Browsers": "setec"}
    return json.loads(exchange(connection, "POST", f"/api/{method}", json.dumps(fields), headers))


def exchange(connection: http.client.HTTPConnection, method: str, path: str, body: str, headers: dict[str, str]) -> str:
    connection.request(method, path, body.encode() or None, headers)
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        raise http.client.HTTPException(response.status, path, text)
    return text


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def run(*command: str | Path) -> str:
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{' '.join(map(str, command))}: {result.stdout}{result.stderr}"
    return result.stdout


def eventually(attempt: Callable[[], Result]) -> Result:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except (AssertionError, OSError, http.client.HTTPException):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def fails(attempt: Callable[[], object]) -> bool:
    try:
        attempt()
    except AssertionError:
        return True
    return False


def check_errno(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "cannot create or enter a network namespace; run this as root")


def step(what: str) -> None:
    print(f"== {time.monotonic() - STARTED:3.0f} s: {what}", flush=True)


def report(figure: str) -> None:
    print(f"   {figure}", flush=True)


if __name__ == "__main__":
    main()
