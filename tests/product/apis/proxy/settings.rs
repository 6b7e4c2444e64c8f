//! Mistakes in `[proxy]`, and changes to it on a running node.

use super::node_with_proxy;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    node_files::{configure, section},
};
use rustix::process::Signal;

#[tokio::test]
async fn config_check_explains_unsafe_and_ineffective_settings() {
    let cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    for (keys, is_valid, cause) in [
        ("listen = '127.0.0.1:0'", false, "requires proxy.addresses"),
        (
            "addresses = ['10.0.0.5']\nlisten = '0.0.0.0:0'",
            false,
            "must be on loopback with dev = true",
        ),
        (
            "addresses = ['10.0.0.5']\npassthrough_addresses = ['10.0.0.0/24']",
            false,
            "overlaps",
        ),
        (
            "addresses = ['10.0.0.5']\nlisten = '127.0.0.1:0'\nplain_only = true",
            false,
            "a proxy's own",
        ),
        ("addresses = ['0.0.0.0/0']", false, "any host"),
        (
            "addresses = ['127.0.0.1']",
            true,
            "every local client counts as a proxy",
        ),
        (
            "passthrough_addresses = ['::1']",
            true,
            "cannot connect without a PROXY header",
        ),
    ] {
        configure(&cluster, 0, |config| {
            *section(config, "proxy") = keys.parse().expect("TOML")
        });
        let mut command = cluster.command();
        command
            .args(["config", "check", "--config"])
            .arg(&cluster.node(0).config);
        let output = command.output().expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            output.status.success() == is_valid && text.contains(cause),
            "{keys}: {text}"
        );
    }
}

#[tokio::test]
async fn a_reload_reports_that_it_does_not_apply_changed_proxies() {
    let mut cluster = node_with_proxy("proxy.addresses").start().await;
    configure(&cluster, 0, |config| section(config, "proxy").clear());
    cluster.signal(0, Signal::HUP);
    eventually("the status reports the change", TIMEOUT, async || {
        let errors = cluster.status(0).await.ok_or("no status")?.reload_errors;
        let is_reported = errors
            .iter()
            .any(|error| error.contains("[proxy] was not reloaded"));
        is_reported.then_some(()).ok_or(format!("{errors:?}"))
    })
    .await;
}
