//! Imperfect input files: carelessly concatenated CA bundles, briefly empty grants, group-readable keys, and
//! certificates that are not yet valid. `config check`, startup and reload treat them alike, and report the
//! problem.

use conclave_client::Client;
use conclave_pki::{CaKind, CertificateAuthority, ClientName, NodeName, Validity};
use conclave_testkit::{BINARY, Identity, TIMEOUT, TestCluster, eventually, requests};
use rustix::process::Signal;
use std::{
    fs,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    process::{Command, Output},
    time::{Duration, SystemTime},
};

#[tokio::test]
async fn every_ca_in_a_bundle_is_loaded_whatever_its_formatting() {
    let mut cluster = TestCluster::builder().nodes(1).production().start().await;
    let bundle = cluster.layout().client_authority().0;
    let ours = fs::read_to_string(&bundle).expect("the client CA");
    let (theirs, their_client) = other_client(&cluster);
    let (trimmed, both) = (ours.trim_end(), format!("{ours}{theirs}"));
    let utf_16: Vec<u8> = format!("\u{feff}{both}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let mut reloads = 0.0;
    for (how, saved) in [
        (
            "without a line end between",
            format!("{trimmed}{theirs}").into_bytes(),
        ),
        (
            "with marks",
            format!("\u{feff}{ours}\u{feff}{theirs}").into_bytes(),
        ),
        ("in UTF-16", utf_16),
        (
            "by Windows, with text",
            format!("ours\n{ours}theirs:\n{theirs}")
                .replace('\n', "\r\n")
                .into_bytes(),
        ),
    ] {
        fs::write(&bundle, saved).expect("the bundle");
        reloads += 1.0;
        let errors = reload(&mut cluster, reloads).await;
        assert_eq!(errors, Vec::<String>::new(), "{how}");
        for identity in [&cluster.administrator(), &their_client] {
            let client = client(&cluster, identity);
            let health = eventually("the client is accepted", TIMEOUT, async || {
                client.health().await.map_err(|error| error.to_string())
            });
            health.await;
        }
    }
    // A truncated certificate is reported with its line number, and the old CAs stay active.
    let cut = &theirs[..theirs.len() / 2];
    fs::write(&bundle, format!("{ours}{cut}")).expect("the bundle");
    let errors = reload(&mut cluster, reloads + 1.0).await;
    let line = ours.lines().count() + 1;
    assert!(
        errors[0].contains(&format!("client-ca.pem:{line}: ")),
        "{errors:?}"
    );
    let stdout = cluster.succeed(&["status"]);
    assert!(stdout.contains("the client CAs were not reloaded: "), "{stdout}");
    client(&cluster, &their_client)
        .health()
        .await
        .expect("the old bundle is active");
}

#[tokio::test]
async fn a_bad_api_certificate_does_not_block_reloading_client_cas() {
    let mut cluster = TestCluster::builder().nodes(1).production().start().await;
    let (theirs, their_client) = other_client(&cluster);
    let (old, new) = (
        client(&cluster, &cluster.administrator()),
        client(&cluster, &their_client),
    );
    old.health().await.expect("the old CA is active");
    fs::write(cluster.layout().client_authority().0, theirs).expect("the client CA");
    let folder = config_directory(&cluster);
    fs::write(folder.join("api.pem"), "half a").expect("the certificate");
    cluster.signal(0, Signal::HUP);
    eventually("the new CA is active", TIMEOUT, async || {
        new.health().await.map_err(|error| error.to_string())
    })
    .await;
    let reconnected = client(&cluster, &cluster.administrator()).health().await;
    assert!(reconnected.is_err(), "the old CA is still active");
    // Each open connection is checked by its own task, a moment after the reload.
    eventually("the open connection is closed", TIMEOUT, async || {
        match old.health().await {
            Ok(_) => Err("it still gets responses".to_owned()),
            Err(_) => Ok(()),
        }
    })
    .await;
    eventually("the log says what was not reloaded", TIMEOUT, async || {
        let log = requests::log(&cluster, 0);
        let is_said = log.contains("the API's certificate and key were not reloaded: ");
        if is_said { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test]
async fn reloading_empty_or_missing_grants_causes_no_lockout() {
    let mut cluster = TestCluster::builder().nodes(1).production().start().await;
    let grants = cluster.layout().grants();
    let whole = fs::read_to_string(&grants).expect("the grants");
    let before = cluster.status(0).await.expect("a status").grants_digest;
    for (left, named) in [
        (Some(""), "every principal"),
        (Some("# a template gave nothing\n"), "every principal"),
        (Some(&whole[..whole.len() / 2]), "grants.toml:"),
        (None, "No such file"),
    ] {
        match left {
            Some(text) => fs::write(&grants, text).expect("the grants"),
            None => fs::remove_file(&grants).expect("the grants file exists"),
        }
        cluster.signal(0, Signal::HUP);
        eventually("the status shows it", TIMEOUT, async || {
            let status = cluster.status(0).await.ok_or("the operator is locked out")?;
            assert_eq!(status.grants_digest, before);
            match status.grants_error {
                Some(error) if error.contains(named) => Ok(()),
                other => Err(format!("{named}: {other:?}")),
            }
        })
        .await;
        eventually("the metric shows it", TIMEOUT, async || {
            match requests::metric(&cluster, 0, "conclave_reload_failed").await {
                1.0 => Ok(()),
                other => Err(other.to_string()),
            }
        })
        .await;
    }
    // A file without the only operator's line is accepted, because that certificate may be stolen. The other
    // grants apply.
    let others = "\"uri:app\" = [{ action = [\"get\"], secret = [\"*\"] }]\n";
    for (text, is_operator) in [(others, false), (&whole, true)] {
        fs::write(&grants, text).expect("the grants");
        cluster.signal(0, Signal::HUP);
        eventually("the grants are loaded", TIMEOUT, async || {
            match cluster.status(0).await.is_some() {
                is if is == is_operator => Ok(()),
                other => Err(format!("operator: {other}")),
            }
        })
        .await;
    }
    let log = requests::log(&cluster, 0);
    assert!(log.contains("no principal has the permission `operate`"), "{log}");
    // Empty or missing grants only cause a warning. A file that appears later is loaded automatically.
    cluster.stop(0).await;
    fs::write(&grants, "").expect("the grants");
    let checked = check(&cluster);
    assert!(checked.status.success(), "{checked:?}");
    assert!(
        text(&checked.stdout).contains("grants no permissions"),
        "{checked:?}"
    );
    fs::remove_file(&grants).expect("the grants file exists");
    let config = cluster.node(0).config.clone();
    let followed = fs::read_to_string(&config)
        .expect("the configuration")
        .replace("[grants]\n", "[grants]\nfollow = true\n");
    assert!(followed.contains("follow"), "{followed}");
    fs::write(&config, followed).expect("the configuration");
    cluster.spawn(0);
    eventually("the node warns about the missing grants", TIMEOUT, async || {
        let log = requests::log(&cluster, 0);
        let warned = log.contains("no grants apply until the file is fixed");
        if warned { Ok(()) } else { Err(log) }
    })
    .await;
    fs::write(&grants, &whole).expect("the grants");
    eventually("the operator has permissions again", TIMEOUT, async || {
        check_status_responds(&cluster).await
    })
    .await;
    // With `grants.follow`, later changes are loaded automatically too.
    fs::write(&grants, others).expect("the grants");
    eventually(
        "the operator has no permissions",
        TIMEOUT,
        async || match cluster.status(0).await {
            None => Ok(()),
            Some(_) => Err("still an operator".to_owned()),
        },
    )
    .await;
}

#[tokio::test]
async fn check_start_and_reload_apply_the_same_key_file_permissions() {
    let mut cluster = TestCluster::builder().nodes(1).production().start().await;
    let folder = config_directory(&cluster);
    let keys = ["api.key", "node.key"].map(|name| folder.join(name));
    let set = |mode: u32, owner: Option<u32>| {
        for key in &keys {
            chown(key, owner, None).expect("only root can change the owner of a file");
            fs::set_permissions(key, fs::Permissions::from_mode(mode)).expect("the key's mode is set");
        }
    };
    let is_root = rustix::process::geteuid().is_root();
    let mut cases = vec![(0o644, None, false), (0o660, None, false), (0o640, None, is_root)];
    if is_root {
        cases.push((0o640, Some(65_533), false));
    } else {
        conclave_testkit::skip("the case of a key that another user owns: it needs root");
    }
    for ((mode, owner, allowed), reloads) in cases.into_iter().zip(1_u8..) {
        set(mode, owner);
        let case = format!("{mode:o} {owner:?}");
        let errors = reload(&mut cluster, f64::from(reloads)).await;
        assert_eq!(errors.len(), if allowed { 0 } else { 2 }, "{case}: {errors:?}");
        let checked = check(&cluster);
        assert_eq!(checked.status.success(), allowed, "{case}: {checked:?}");
        let expected = if allowed {
            "read by its group"
        } else {
            "read by others"
        };
        assert!(text(&checked.stdout).contains(expected), "{case}: {checked:?}");
        let mut start = Command::new(*BINARY);
        start.args(["server", "--config"]).arg(&cluster.node(0).config);
        let started = start.output().expect("it runs");
        // Startup always fails, because the running node has locked the data directory.
        assert!(!started.status.success());
        assert_eq!(
            text(&started.stderr).contains("read by others"),
            !allowed,
            "{case}: {started:?}"
        );
    }
    set(0o600, Some(rustix::process::geteuid().as_raw()));

    // The same rule applies to the seal key. The node stays unsealed, and warns that it will start sealed.
    let seal_key = cluster.layout().seal_key();
    fs::set_permissions(&seal_key, fs::Permissions::from_mode(0o644)).expect("the key's mode is set");
    cluster.signal(0, Signal::HUP);
    eventually("the status shows it", TIMEOUT, async || {
        let status = cluster.status(0).await.ok_or("no response")?;
        match status.seal_warning {
            Some(warning) if warning.contains("lets others read it") && !status.sealed => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

const UNIT: &str = include_str!("../../../../deployment/systemd/conclave.service");

/// `ProcSubset=pid` hides /proc/stat, and without that there is no metric `process_start_time_seconds`.
#[test]
fn the_systemd_unit_does_not_restrict_proc() {
    assert!(!UNIT.lines().any(|line| line.starts_with("ProcSubset=")));
}

/// Whether an exit code is in the unit's `RestartPreventExitStatus`, so that systemd does not restart the
/// node.
fn prevents_restart(code: Option<i32>) -> bool {
    let codes = UNIT
        .lines()
        .find_map(|line| line.strip_prefix("RestartPreventExitStatus="));
    let mut codes = codes.expect("the unit lists the exit codes").split(' ');
    codes.any(|known| known.parse().ok() == code)
}

#[tokio::test]
async fn transient_startup_errors_do_not_prevent_a_restart() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .with_faults()
        .start_only(&[])
        .launch();
    let folder = config_directory(&cluster);
    let ends = async |cluster: &mut TestCluster| {
        cluster.spawn(0);
        cluster.wait_for_exit(0).await.code()
    };
    for (missing, left) in [("node.pem", None), ("api.key", None), ("api.pem", Some("half a"))] {
        let path = folder.join(missing);
        let whole = fs::read(&path).expect("the file");
        match left {
            Some(text) => fs::write(&path, text).expect("written"),
            None => fs::remove_file(&path).expect("it exists"),
        }
        let code = ends(&mut cluster).await;
        assert!(!prevents_restart(code), "{missing}: {code:?}");
        fs::write(&path, whole).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("the test owns the file");
    }
    // An error that only a configuration change can fix.
    let config = fs::read_to_string(&cluster.node(0).config).expect("the configuration");
    fs::write(&cluster.node(0).config, format!("unknown = 1\n{config}")).expect("written");
    assert!(prevents_restart(ends(&mut cluster).await));
    fs::write(&cluster.node(0).config, config).expect("written");

    // A host whose clock is behind sees its certificate as not yet valid.
    let soon = SystemTime::now() + Duration::from_secs(600);
    write_node_certificate(&cluster, soon);
    let code = ends(&mut cluster).await;
    assert!(!prevents_restart(code), "{code:?}");
    assert!(requests::log(&cluster, 0).contains("not valid yet"));
    cluster.set_clock_offset_ms(0, 600_000);
    cluster.spawn(0);
    eventually(
        "the node starts once its certificate is valid",
        TIMEOUT,
        async || check_status_responds(&cluster).await,
    )
    .await;
}

/// Whether the node returns its status to the operator.
async fn check_status_responds(cluster: &TestCluster) -> Result<(), String> {
    let status = cluster.status(0).await;
    status.map(drop).ok_or_else(|| "no response".to_owned())
}

fn write_node_certificate(cluster: &TestCluster, from: SystemTime) {
    let layout = cluster.layout();
    let authority = CertificateAuthority::load(
        CaKind::Nodes,
        &layout.ca_certificate(),
        &layout.folder().join("node-ca.key"),
    );
    let validity = Validity {
        from,
        until: from + Duration::from_secs(86_400),
    };
    let name = NodeName::new("dev", &cluster.node(0).name).expect("the node's name");
    let issued = authority.expect("the node CA").issue_node(&name, validity);
    let folder = config_directory(cluster);
    let (certificate, key) = (folder.join("node.pem"), folder.join("node.key"));
    fs::remove_file(&certificate).expect("the old certificate");
    fs::remove_file(&key).expect("the old key");
    issued
        .expect("a certificate")
        .write(&certificate, &key)
        .expect("written");
}

/// Creates another client CA and a certificate from it.
fn other_client(cluster: &TestCluster) -> (String, Identity) {
    let authority =
        CertificateAuthority::generate(CaKind::Clients, "other", Validity::days(1)).expect("a CA");
    let name = ClientName::parse("uri:other").expect("a name");
    let issued = authority
        .issue_client(&name, Validity::days(1))
        .expect("a client");
    let path = |name: &str| -> PathBuf { cluster.path().join(name) };
    let identity = Identity {
        certificate: path("other.pem"),
        key: path("other.key"),
    };
    issued
        .write(&identity.certificate, &identity.key)
        .expect("written");
    (authority.certificate_pem().to_owned(), identity)
}

/// The directory of the node's configuration and keys.
fn config_directory(cluster: &TestCluster) -> PathBuf {
    let folder = cluster.node(0).config.parent();
    folder.expect("the node's directory").to_owned()
}

/// A client with its own connections.
fn client(cluster: &TestCluster, identity: &Identity) -> Client {
    cluster
        .client_as(Some(identity))
        .with_timeout(Duration::from_secs(2))
}

/// Sends SIGHUP and waits until the node has reloaded `times` times in total. Returns the reload errors in
/// its status.
async fn reload(cluster: &mut TestCluster, times: f64) -> Vec<String> {
    cluster.signal(0, Signal::HUP);
    eventually("the node has reloaded", TIMEOUT, async || match requests::metric(
        cluster,
        0,
        "conclave_reloads_total",
    )
    .await
    {
        reloads if reloads >= times => Ok(()),
        reloads => Err(format!("{reloads} of {times}")),
    })
    .await;
    let status = eventually("a status", TIMEOUT, async || {
        cluster.status(0).await.ok_or_else(|| "none".to_owned())
    })
    .await;
    status.reload_errors
}

fn check(cluster: &TestCluster) -> Output {
    let config: &Path = &cluster.node(0).config;
    let mut command = Command::new(*BINARY);
    command.args(["config", "check", "--config"]).arg(config);
    command.env_remove("KUBERNETES_SERVICE_HOST");
    command.output().expect("it runs")
}

fn text(output: &[u8]) -> &str {
    std::str::from_utf8(output).expect("text")
}
