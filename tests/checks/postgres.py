"""A PostgreSQL server on loopback, with the administrator `conclave` and the user `app`."""

import os
import shutil
import subprocess
from pathlib import Path

from .lab import Lab, free_port, tool

# PostgreSQL does not run as root.
USER_ID = os.getuid() or 65534
# That user must still read its programs in root's cache.
LAUNCHER = (
    f"setpriv --reuid={USER_ID} --regid={USER_ID} --clear-groups --securebits=+no_setuid_fixup "
    "--inh-caps=+dac_override --ambient-caps=+dac_override"
).split()
PASSWORD = "first-Password-1"


class Postgres:
    def __init__(self, lab: Lab) -> None:
        lab.directory.chmod(0o711)
        self.lab, self.directory, self.port = lab, lab.mkdir("postgres"), free_port()
        shutil.chown(self.directory, USER_ID)
        self.run("initdb", "--no-sync", "-U", "postgres", "--auth-local=trust", "--auth-host=scram-sha-256", "data")
        self.start()
        lab.defer(lambda: (self.directory / "data/postmaster.pid").exists() and self.stop())
        self.sql(f"CREATE ROLE conclave LOGIN SUPERUSER PASSWORD '{PASSWORD}'; CREATE ROLE app LOGIN")

    def run(self, program: str, *arguments: str) -> str:
        command = [*([] if os.getuid() else LAUNCHER), str(Path(tool("postgres")).with_name(program)), *arguments]
        return subprocess.check_output(command, cwd=self.directory, env=self.lab.environment, text=True)

    def start(self) -> None:
        self.run("pg_ctl", "start", "-D", "data", "-l", "log", "-o", f"-F -h 127.0.0.1 -p {self.port} -k {self.directory}")

    def stop(self) -> str:
        return self.run("pg_ctl", "stop", "-D", "data", "-m", "fast")

    def sql(self, statement: str) -> None:
        self.run("psql", "-X", "-h", str(self.directory), "-p", str(self.port), "-U", "postgres", "-c", statement)
