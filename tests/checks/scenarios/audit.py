"""An audit log that is full, short-lived, unsigned or rewritten, and devices that fall behind."""

import shutil
import socket

from ..cluster import Cluster
from ..expect import Alert, Doctor, fault
from ..lab import Lab, free_port
from ..storage import DIRECTORY_FAULTS, limit_audit_log, restore


def breaks_the_limit(lab: Lab) -> None:
    cluster = Cluster(lab)
    cluster.write(100)
    filling = (Alert("ConclaveAuditFills"), Alert("ConclaveAuditNearlyFull"))
    for mode in ("refuse-disclosures", "prune-archived"):
        for state, factor, result in (("nearly full", 1.2, "warn"), ("full", 0.5, "fail")):
            line = Doctor("nodes", "secret reads are rejected", results=(result,))
            with fault(cluster, f"the log is {state} with {mode}", *filling, line) as reported:
                limit_audit_log(cluster, f"{factor * cluster.nodes[0].scrape()['conclave_audit_bytes']:.0f}", mode)
                reported()
                limit_audit_log(cluster, "1TiB", mode)
    with fault(cluster, "a caller flushes the log", Alert("ConclaveAuditKeptBriefly")) as reported:
        limit_audit_log(cluster, "64KiB", "prune-oldest")
        reported(cluster.write)
        limit_audit_log(cluster, "1TiB", "prune-oldest")


def breaks_checkpoints(lab: Lab) -> None:
    cluster = Cluster(lab, settings={"audit.checkpoint_every_ms": 86_400_000})
    node = cluster.nodes[0]
    cluster.cli("audit", "checkpoint")
    with fault(cluster, "no checkpoint is signed", Alert("ConclaveCheckpointOld", lasting_s=2 * 3600)) as reported:
        reported(cluster.write)
        cluster.cli("audit", "checkpoint")
    with fault(cluster, "signed entries are rolled back", Alert("ConclaveAuditForked")) as reported:
        node.stop()
        snapshot = shutil.copytree(node.data, lab.directory / "snapshot")
        node.restart()
        cluster.write(5)
        cluster.cli("audit", "checkpoint")
        node.stop()
        shutil.copy(node.data / "audit.key", snapshot)
        shutil.rmtree(node.data)
        shutil.move(snapshot, node.data)
        node.restart()
        cluster.write(10)
        reported(lambda: cluster.try_cli("audit", "checkpoint"))
        (node.data / "audit.key").unlink()
        cluster.cli("audit", "checkpoint")


def breaks_devices(lab: Lab) -> None:
    lab.tmpfs("disk", 200)
    directory = lab.mkdir("disk/log")
    cluster = Cluster(lab, settings={"audit_devices.directories": [directory]})
    node, behind = cluster.nodes[0], Alert("ConclaveAuditDeviceBehind")
    cluster.cli("audit", "device", "create", "file", f"file_path={directory}/audit.log")
    for how, broken in DIRECTORY_FAULTS.items():
        with fault(cluster, f"the device's directory is {how}", behind, Doctor("audit", "fails")) as reported, broken(directory):
            node.restart()
            cluster.write(10)
            cluster.advance(400)
            reported()
    with fault(cluster, "entries are pruned first", Alert("ConclaveAuditDeviceGap"), Doctor("audit", "skipped entries")) as reported:
        with DIRECTORY_FAULTS["full"](directory):
            limit_audit_log(cluster, "16KiB", "prune-oldest")
            cluster.write(150)
            limit_audit_log(cluster, "1GiB", "prune-oldest")
            # Otherwise the device still finds the pruned entries in the node's memory.
            node.restart()
            cluster.write()
        reported()
        cluster.advance(25 * 3600)
    with fault(cluster, "a restore pauses the device", behind, Doctor("audit", "paused")) as reported:
        restore(cluster)
        cluster.advance(400)
        reported()
        cluster.cli("audit", "device", "resume", "file")


def breaks_a_collector(lab: Lab) -> None:
    port = free_port()
    cluster = Cluster(lab, settings={"audit_devices.addresses": [f"tcp://127.0.0.1:{port}"]})
    with socket.create_server(("127.0.0.1", port)) as collector:
        cluster.cli("audit", "device", "create", "socket", f"address=127.0.0.1:{port}")
        with fault(cluster, "the collector stops", Alert("ConclaveAuditDeviceBehind"), Doctor("audit", "fails")) as reported:
            collector.close()
            cluster.write(3)
            cluster.advance(400)
            reported()
            cluster.cli("audit", "device", "delete", "socket", "--yes")
