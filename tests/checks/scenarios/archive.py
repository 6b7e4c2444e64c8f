"""An audit archive that cannot be written or read, or that has holes."""

import json
import signal
from pathlib import Path

from ..cluster import Cluster
from ..expect import Alert, Doctor, fault
from ..lab import Lab, eventually
from ..storage import (
    DIRECTORY_FAULTS,
    FILE_DAMAGES,
    Bucket,
    limit_audit_log,
    moved_away,
    read_only,
    wait_for_metric,
)

LINE = Doctor("checklist/audit-archive")
FAILING, UNREADABLE = Alert("ConclaveAuditArchiveFailing"), Alert("ConclaveAuditArchiveUnreadable")
INCOMPLETE = Alert("ConclaveAuditArchiveIncomplete")


def add_bundle(cluster: Cluster, writes: int = 3) -> None:
    cluster.write(writes)
    size = int(cluster.cli("audit", "checkpoint").splitlines()[1])
    wait_for_metric(cluster, "conclave_audit_archived_records", lambda records: records >= size)


def bundles(directory: Path) -> list[Path]:
    return sorted(directory.glob("*.bundle"))


def verify(cluster: Cluster, directory: Path) -> None:
    eventually(lambda: cluster.cli("audit", "verify", directory, "--key", cluster.cli("audit", "key")))


def breaks_the_directory(lab: Lab) -> None:
    lab.tmpfs("disk", 200)
    directory = lab.mkdir("disk/archive")
    cluster = Cluster(lab, settings={"audit.archive": directory, "audit.checkpoint_every_ms": 1000})
    add_bundle(cluster)
    for how, broken in DIRECTORY_FAULTS.items():
        with fault(cluster, f"the directory is {how}", FAILING, LINE, Doctor("backups", "archiving")) as reported, broken(directory):
            reported(cluster.write)


def breaks_the_mount(lab: Lab) -> None:
    # No append may be under way: with its bundle in it, the empty directory would be an archive to repair.
    directory = lab.mkdir("archive")
    cluster = Cluster(lab, settings={"audit.archive": directory})
    add_bundle(cluster)
    with fault(cluster, "the disk is not mounted", UNREADABLE, LINE) as reported:
        with moved_away(directory):
            directory.mkdir()
            cluster.hurry(600)
            reported()
        cluster.hurry(600)


def breaks_the_bucket(lab: Lab) -> None:
    bucket = Bucket(lab)
    cluster = Cluster(lab, settings=bucket.settings | {"audit.archive": "s3://bucket/audit", "audit.checkpoint_every_ms": 3000})
    with fault(cluster, "the bucket never existed", UNREADABLE, LINE, is_broken=True) as reported:
        reported()
        bucket.request("PUT", "/bucket")
    with fault(cluster, "the credentials are gone", FAILING, UNREADABLE, LINE) as reported, moved_away(bucket.credentials):
        reported(cluster.write)
    with fault(cluster, "the service hangs", UNREADABLE, LINE) as reported:
        bucket.process.send_signal(signal.SIGSTOP)
        reported()
        bucket.process.send_signal(signal.SIGCONT)


def breaks_bundles(lab: Lab) -> None:
    directory = lab.mkdir("archive")
    cluster = Cluster(lab, settings={"audit.archive": directory})
    for writes in (3, 3, 3, 3, 300, 3):
        add_bundle(cluster, writes)
    for how, damage in FILE_DAMAGES.items():
        for which, part in (("first", slice(1)), ("middle", slice(2, 3)), ("last", slice(-1, None))):
            with fault(cluster, f"the {which} bundle is {how}", LINE) as reported:
                for path in bundles(directory)[part]:
                    damage(path)
                reported()
                cluster.cli("audit", "check")
            verify(cluster, directory)
    with fault(cluster, "the regular check cannot repair two bundles", INCOMPLETE, LINE) as reported:
        FILE_DAMAGES["deleted"](bundles(directory)[1])
        FILE_DAMAGES["truncated"](bundles(directory)[1])
        with read_only(directory):
            cluster.hurry(600)
            reported()
        cluster.hurry(600)
    verify(cluster, directory)

    FILE_DAMAGES["altered"](bundles(directory)[1])
    add_bundle(cluster)
    limit_audit_log(cluster, "128KiB", "prune-archived")
    wait_for_metric(cluster, "conclave_audit_bytes", lambda size: size < 128 << 10)
    verify(cluster, directory)
    limit_audit_log(cluster, "1GiB", "prune-archived")

    with fault(cluster, "a pruned bundle is missing until it is put back", INCOMPLETE, LINE) as reported:
        with moved_away(bundles(directory)[1]):
            cluster.hurry(600)
            reported()
        cluster.hurry(600)
    with fault(cluster, "a pruned bundle is lost", INCOMPLETE, LINE) as reported:
        bundles(directory)[2].unlink()
        leaves = json.loads(cluster.try_cli("audit", "check", "--json").stdout)["holes"][0]["leaves"]
        reported()
        cluster.cli("audit", "check", "--accept", f"{leaves['start']}-{leaves['end'] - 1}", "--yes")
    with fault(cluster, "the operator's own expiry deletes a bundle", INCOMPLETE, LINE) as reported:
        bundles(directory)[0].unlink()
        cluster.advance(2 * 86400)
        reported()
        cluster.cli("audit", "check", "--expires-after", "1d", "--yes")


def breaks_a_bundle_before_it_is_pruned_by_age(lab: Lab) -> None:
    directory = lab.mkdir("archive")
    cluster = Cluster(lab, settings={"audit.archive": directory, "audit.at_limit": "prune-archived", "audit.keep_days": 1})
    for _ in range(3):
        add_bundle(cluster, 30)
    size = cluster.nodes[0].scrape()["conclave_audit_bytes"]
    bundles(directory)[1].unlink()
    cluster.advance(2 * 86400)
    wait_for_metric(cluster, "conclave_audit_bytes", lambda rest: rest < size / 3)
    verify(cluster, directory)


def breaks_an_external_archiver(lab: Lab) -> None:
    directory, cluster = lab.mkdir("archive"), Cluster(lab)
    for _ in range(3):
        cluster.cli("audit", "archive", directory)
    for damage in FILE_DAMAGES.values():
        damage(bundles(directory)[1])
        cluster.cli("audit", "archive", directory)
        verify(cluster, directory)
    path = bundles(directory)[1]
    archived = json.loads(cluster.cli("status", "--json"))["status"]["audit_archived_records"]
    with moved_away(path):
        path.mkdir()
        assert cluster.try_cli("audit", "archive", directory).returncode != 0, "the repair cannot replace a directory"
        assert json.loads(cluster.cli("status", "--json"))["status"]["audit_archived_records"] == archived
        path.rmdir()
    with fault(cluster, "it no longer runs", Alert("ConclaveArchiveStopped", lasting_s=28 * 3600)) as reported:
        reported(cluster.write)
        cluster.cli("audit", "archive", directory)
    limit_audit_log(cluster, "1GiB", "prune-archived")
    paused = (Alert(FAILING.name, lasting_s=600), LINE, Doctor("backups", "pruning is paused"))
    with fault(cluster, "its disk is not mounted, so it pauses pruning", *paused) as reported:
        assert cluster.try_cli("audit", "archive", lab.mkdir("unmounted")).returncode != 0
        reported()
        cluster.cli("audit", "archive", directory)
