"""A plugin of pytest that runs hvac's own integration tests, unmodified, against a running Conclave cluster.

tests/product/apis/vault gives the node by the variables that `conclave dev env` prints; scripts/install-hvac-tests installs the
tests. Each class would start a server of its own: here all of them share the cluster. What is left out says why."""

import base64
import importlib
import json
import os
import re
import tempfile
from pathlib import Path
from typing import Any
from unittest import mock

import hvac
import pytest
from certificate import write_certificate
from tests.utils import hvac_integration_test_case

from tests import utils

FILES = (
    "api/auth_methods/test_approle.py",
    "api/auth_methods/test_cert.py",
    "api/auth_methods/test_kubernetes.py",
    "api/auth_methods/test_token.py",
    "api/secrets_engines/test_identity.py",
    "api/secrets_engines/test_kv_v1.py",
    "api/secrets_engines/test_kv_v2.py",
    "api/secrets_engines/test_transit.py",
    "api/system_backend",
    "v1",
)

# Why they cannot pass, and which: what their names have in them.
LEFT_OUT = {
    "PKI is not served, which they take for a lease": "TestLease|test_read_lease|test_missing_token$",
    "their audit file is outside audit_devices.directories": "test_audit_(backend|hash_0)",
    "they enable github or gcp, which OpenBao has not either": "test_auth_backend_manipulation|test_auth_gcp",
    "they want a first version of the store at secret/": (
        "test_generic_secret_backend|test_gh51|test_list_directory|test_write_data"
    ),
    "OpenBao says more of a policy than they want, and so do we": "TestPolicies.*_(create|read|update)_acl_policy$",
    "they configure a certificate that is none, which OpenBao finds out at the first login": (
        "TestKubernetes.*(_configure_[01]_|_list_roles_[01]_|_read_config_0_)"
    ),
    "without kubernetes_ca_cert the system's CAs are used, as in Vault 2.0": "TestKubernetes.*_configure_5_",
    "they want other words of the library that hvac calls": "test_illegal_token",
    "they are for Vault's enterprise edition": "TestRaft|TestNamespace|TestPolicies.*_[re]gp_polic",
    "they want nodes on standby, and here each node serves": "TestHealth.*standby_node",
    "they are for former versions of Vault": "TestQuota.*_old$",
    "OpenBao says more of a quota than they want, and so do we": "TestQuota.*_(create|read|update)_quota$",
    # check.py logs in so.
    "they name a key file of no name, which requests refuses by now": "TestCert.*_login_[012]_",
}


class RunningCluster:
    """Takes the place of hvac's manager of servers."""

    # Whoever replaced them leaves them to the next class.
    present_keys: list[str] = json.loads(os.environ["CONCLAVE_UNSEAL_KEYS"])

    def __init__(self, *_: Any, **__: Any) -> None:
        self.root_token = os.environ["VAULT_TOKEN"]
        self.client = create_client(os.environ["VAULT_ADDR"])

    @property
    def keys(self) -> list[str]:
        return RunningCluster.present_keys

    @keys.setter
    def keys(self, keys: list[str]) -> None:
        RunningCluster.present_keys = keys

    def initialize(self) -> None:
        self.client.token = self.root_token

    def get_active_vault_addresses(self) -> list[str]:
        return [os.environ["VAULT_ADDR"]]

    def start(self) -> None: ...

    def unseal(self) -> None:
        self.client.sys.submit_unseal_keys(self.keys)

    def stop(self) -> None: ...


def get_config_file_path(*components: str) -> str:
    """Where a file lies that the tests came with, but for the certificate, which has expired."""
    own = Path(certificate_folder.name, *components)
    return str(own) if own.exists() else shipped_file(*components)


def create_client(url: str, use_env: bool = False, session: Any = None, **settings: Any) -> hvac.Client:
    verify = os.environ["VAULT_CACERT"]
    if session:
        session.verify = verify
    if url == "fake":
        # Nobody is asked: they take the names of the files from it.
        settings["cert"] = certificate
    return hvac.Client(url=url, verify=verify, session=session, **settings)


def decode_generated_root_token(encoded_token: str, otp: str, url: str) -> str:
    """As the command `vault` does, which not every machine has."""
    token = base64.b64decode(encoded_token + "=" * (-len(encoded_token) % 4))
    return "".join(chr(byte ^ ord(other)) for byte, other in zip(token, otp, strict=True))


certificate_folder = tempfile.TemporaryDirectory()
certificate = write_certificate(Path(certificate_folder.name))
shipped_file = utils.get_config_file_path
utils.get_config_file_path = get_config_file_path
utils.create_client = create_client
utils.decode_generated_root_token = decode_generated_root_token
hvac_integration_test_case.create_client = create_client
hvac_integration_test_case.ServerManager = RunningCluster
# Where they ask the command `vault` for its version. With a later one they take quotas for a part of the enterprise edition.
utils.get_vault_version_string.cache = "1.14.8"
importlib.import_module("tests.integration_tests.api.system_backend.test_quota")
utils.get_vault_version_string.cache = "2.6.2"
# Two tests expect Vault's 500 for a caller's mistake: a backup that the key does not allow, and a restore over an existing key.
# Conclave returns 400 (docs/api/vault-differences.md). They still check the message.
with mock.patch("hvac.exceptions.InternalServerError", hvac.exceptions.InvalidRequest):
    importlib.import_module("tests.integration_tests.api.secrets_engines.test_transit")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    left_out = []
    for reason, names in LEFT_OUT.items():
        found = [item for item in items if re.search(names, item.nodeid)]
        if not found:
            raise pytest.UsageError(f"nothing is left out because {reason}")
        left_out += found
    config.hook.pytest_deselected(items=left_out)
    items[:] = [item for item in items if item not in left_out]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Any:
    """Whoever skips itself has to be listed above."""
    report = yield
    if report.skipped:
        report.outcome = "failed"
    return report


if __name__ == "__main__":
    folder = os.path.join(os.path.dirname(os.path.dirname(utils.__file__)), "integration_tests")
    arguments = ["-q", "--tb=short", "-p", "no:cacheprovider", "-o", "addopts=", "-W", "ignore"]
    raise SystemExit(pytest.main(arguments + [os.path.join(folder, file) for file in FILES], plugins=[__name__]))
