"""Backups that are not taken, or are not what the cluster recorded."""

import shutil
import signal
import time
from pathlib import Path

from ..cluster import Cluster
from ..expect import Alert, Doctor, fault
from ..lab import Lab
from ..storage import (
    DIRECTORY_FAULTS,
    FILE_DAMAGES,
    Bucket,
    moved_away,
    wait_for_metric,
)

FAILING = (Alert("ConclaveBackupFailing"), Doctor("backups", "the backup failed"))
OVERDUE = (Alert("ConclaveBackupOverdue"), Doctor("checklist/backups", "overdue"))


def wait_for_backup(cluster: Cluster) -> None:
    now = time.time()
    wait_for_metric(cluster, "conclave_backup_last_success_timestamp_seconds", lambda taken: taken > now)


def sorted_backups(directory: Path) -> list[Path]:
    """Oldest first. A name has the second and then the log index, which is not padded."""
    return sorted(directory.glob("*/*.backup"), key=lambda path: (path.name.split("-")[0], int(path.name.split("-")[1])))


def newest_backup(directory: Path) -> Path:
    return sorted_backups(directory)[-1]


def breaks_the_directory(lab: Lab) -> None:
    lab.tmpfs("disk", 200)
    directory = lab.mkdir("disk/backups")
    cluster = Cluster(lab, settings={"backup.to": directory, "backup.every": "2s"})
    for how, broken in DIRECTORY_FAULTS.items():
        with fault(cluster, f"the directory is {how}", *FAILING, *OVERDUE) as reported, broken(directory):
            reported()

    node = cluster.nodes[0]
    with fault(cluster, "the disk is rolled back", Alert("ConclaveBackupsDiverged"), Doctor("backups", "another history")) as reported:
        node.stop()
        shutil.copytree(node.data, lab.directory / "snapshot")
        # A copy also disowns the newest backup that it knows.
        earlier = set(sorted_backups(directory)[:-2])
        node.restart()
        wait_for_backup(cluster)
        node.stop()
        foreign = set(directory.glob("*/*.backup")) - earlier
        shutil.rmtree(node.data)
        shutil.move(lab.directory / "snapshot", node.data)
        node.restart()
        reported()
        for path in foreign:
            path.unlink()


def breaks_the_bucket(lab: Lab) -> None:
    bucket = Bucket(lab)
    cluster = Cluster(lab, settings=bucket.settings | {"backup.to": "s3://bucket/backups", "backup.every": "3s"})
    never = (Alert("ConclaveBackupOverdue"), Doctor("checklist/backups", "no verified backup"))
    with fault(cluster, "the bucket never existed", *never, is_broken=True) as reported:
        reported()
        bucket.request("PUT", "/bucket")
    with fault(cluster, "the credentials are gone", *FAILING, *OVERDUE) as reported, moved_away(bucket.credentials):
        reported()
    with fault(cluster, "the service hangs", *FAILING, *OVERDUE) as reported:
        bucket.process.send_signal(signal.SIGSTOP)
        reported()
        bucket.process.send_signal(signal.SIGCONT)


def breaks_the_newest_file(lab: Lab) -> None:
    directory = lab.mkdir("backups")
    cluster = Cluster(lab, settings={"backup.to": directory, "backup.every": "1d"})
    for how, damage in FILE_DAMAGES.items():
        with fault(cluster, f"the newest backup is {how}", Doctor("checklist/backups")) as reported:
            path = newest_backup(directory)
            damage(path)
            reported()
            # The node's listing finds the other kinds of damage.
            if how == "altered":
                path.unlink()
            cluster.hurry(300)
