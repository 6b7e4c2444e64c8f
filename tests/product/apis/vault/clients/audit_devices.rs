//! Audit devices with their real counterparts: Vault's CLI, rsyslog, and OpenTofu with Terraform's provider.

use super::{client_command, install};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, loopback::unique_address, programs::assert_succeeded, requests, skip,
    vault::Vault,
};
use serde_json::{Value, json};
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    process::Stdio,
};
use tempfile::TempDir;

const RSYSLOGD: &str = "/usr/sbin/rsyslogd";

#[tokio::test]
async fn devices_that_the_vault_cli_enables_reach_a_file_stdout_and_rsyslog() {
    let Some(program) = install("vault-server") else {
        return;
    };
    let Some(lab) = Lab::start().await else { return };
    let vault = |arguments: &str| lab.run(&program, arguments);
    for device in [
        format!("file file_path={}", lab.path("audit.log")),
        "-path=console file file_path=stdout".to_owned(),
        "syslog tag=secrets facility=LOCAL3".to_owned(),
        format!(
            "-description=collector socket address={} socket_type=tcp",
            lab.address
        ),
    ] {
        vault(&format!("audit enable {device}"));
    }
    let table = vault("audit list -detailed");
    for part in ["console/", "file_path=stdout", "tag=secrets", "collector"] {
        assert!(table.contains(part), "{table}");
    }

    let root = Vault::root(&lab.cluster);
    let names: Vec<String> = (0..20).map(|number| format!("app/{number}")).collect();
    for name in &names {
        root.put(name, json!({"password": "HIDDEN"})).await;
    }
    for output in ["audit.log", "stdout", "from-syslog", "from-tcp"] {
        let text = eventually(output, TIMEOUT, async || {
            let text = match output {
                "stdout" => requests::log(&lab.cluster, 0),
                file => fs::read_to_string(lab.path(file)).unwrap_or_default(),
            };
            let written = written_secrets(&text);
            (written == names).then_some(text).ok_or(format!("{written:?}"))
        })
        .await;
        assert!(
            !text.contains("HIDDEN") && !text.contains(root.token()),
            "{output}"
        );
        if output == "from-syslog" {
            assert!(
                text.lines().all(|line| line.starts_with("local3.info secrets ")),
                "{text}"
            );
        }
    }

    for path in ["file", "console", "syslog", "socket"] {
        vault(&format!("audit disable {path}"));
    }
    assert_eq!(lab.device_paths().await, ["conclave/"]);
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn vault_audit_resources_apply_without_drift_and_are_destroyed() {
    let installation = install("opentofu").expect("scripts/install-opentofu succeeds");
    let Some(lab) = Lab::start().await else { return };
    let tofu = |arguments: &str| lab.run(&installation.join("bin/tofu"), &format!("{arguments} -no-color"));
    let configure = |mode: &str| {
        let file = json!({"file_path": lab.path("audit.log"), "mode": mode, "log_raw": false});
        let socket = json!({"address": lab.address, "socket_type": "tcp", "description": "a label"});
        let configuration = json!({
            "terraform": {"required_providers": {"vault": {"source": "registry.terraform.io/hashicorp/vault"}}},
            "resource": {"vault_audit": {
                "file": {"type": "file", "options": file},
                "stdout": {"type": "file", "path": "team/stdout", "options": {"file_path": "stdout"}},
                "syslog": {"type": "syslog", "description": "for the host", "options": {"tag": "vault"}},
                "socket": {"type": "socket", "path": "siem", "local": true, "options": socket},
            }},
        });
        fs::write(lab.path("main.tf.json"), configuration.to_string()).expect("the file is written");
    };
    configure("0600");
    tofu(&format!("init -plugin-dir={}/plugins", installation.display()));
    // The second mode replaces a device.
    for mode in ["0600", "0640"] {
        configure(mode);
        tofu("apply -auto-approve");
        assert_eq!(
            lab.device_paths().await,
            ["conclave/", "file/", "siem/", "syslog/", "team/stdout/"]
        );
        tofu("plan -detailed-exitcode");
    }
    tofu("destroy -auto-approve");
    assert_eq!(lab.device_paths().await, ["conclave/"]);
}

/// An rsyslogd with its own sockets, and a node that may write to them and to the directory.
struct Lab {
    cluster: TestCluster,
    /// rsyslogd's TCP listener.
    address: SocketAddr,
    _rsyslogd: tokio::process::Child,
    directory: TempDir,
}

impl Lab {
    /// Returns `None` if the test is skipped.
    async fn start() -> Option<Self> {
        if !Path::new(RSYSLOGD).exists() {
            skip("rsyslog is missing (scripts/install-bridge-deps)");
            return None;
        }
        let (directory, address) = (
            tempfile::tempdir().expect("a temporary directory"),
            unique_address(),
        );
        let (home, host, port) = (directory.path().display(), address.ip(), address.port());
        // With other settings, rsyslogd would take over the host's socket, or send its own messages there.
        let configuration = format!(
            r#"global(workDirectory="{home}" net.enableDNS="off" processInternalMessages="on")
            module(load="imuxsock" SysSock.Use="off")
            module(load="imtcp")
            template(name="parsed" type="string" string="%pri-text% %programname% %msg%\n")
            template(name="raw" type="string" string="%rawmsg%\n")
            ruleset(name="syslog") {{ action(type="omfile" file="{home}/from-syslog" template="parsed") }}
            ruleset(name="tcp") {{ action(type="omfile" file="{home}/from-tcp" template="raw") }}
            input(type="imuxsock" socket="{home}/syslog" ruleset="syslog")
            input(type="imtcp" address="{host}" port="{port}" ruleset="tcp")
            action(type="omfile" file="{home}/rsyslog.log")
            "#
        );
        let (file, socket) = (format!("{home}/rsyslog.conf"), format!("{home}/syslog"));
        fs::write(&file, configuration).expect("the file is written");
        let rsyslogd = tokio::process::Command::new(RSYSLOGD)
            .args(["-n", "-f", &file, "-i", "NONE"])
            .env("RSYSLOG_DFLT_LOG_INTERNAL", "1")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("rsyslog starts");
        eventually("rsyslog listens", TIMEOUT, async || {
            let listening = fs::metadata(&socket).and_then(|_| TcpStream::connect(address));
            listening.map(drop).map_err(|error| error.to_string())
        })
        .await;
        let builder = TestCluster::builder()
            .nodes(1)
            .setting(
                "audit_devices.directories",
                &json!([directory.path()]).to_string(),
            )
            .setting(
                "audit_devices.addresses",
                &json!([format!("tcp://{address}")]).to_string(),
            )
            .setting("audit_devices.syslog_socket", &socket);
        Some(Self {
            cluster: builder.start().await,
            address,
            _rsyslogd: rsyslogd,
            directory,
        })
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Runs a client of Vault's API with space-separated arguments, and returns its output.
    #[track_caller]
    fn run(&self, program: &Path, arguments: &str) -> String {
        let root = Vault::root(&self.cluster);
        let output = client_command(program, self.directory.path(), &self.cluster, 0, root.token())
            .args(arguments.split(' '))
            .output();
        assert_succeeded(arguments, &output.expect("it runs"))
    }

    async fn device_paths(&self) -> Vec<String> {
        let list = Vault::root(&self.cluster)
            .get("sys/audit")
            .await
            .expect(200)
            .json();
        let mut paths: Vec<String> = list["data"]
            .as_object()
            .expect("devices")
            .keys()
            .cloned()
            .collect();
        paths.sort();
        paths
    }
}

/// The secrets in the response lines of a device's output, in order. Other text may precede a line's JSON.
fn written_secrets(text: &str) -> Vec<String> {
    let lines = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(&line[line.find('{')?..]).ok());
    let responses = lines.filter(|line| line["type"] == "response");
    responses
        .filter_map(|line| {
            Some(
                line["request"]["path"]
                    .as_str()?
                    .strip_prefix("secret/data/")?
                    .to_owned(),
            )
        })
        .collect()
}
