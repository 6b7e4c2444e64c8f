//! `conclave run --watch`.

use super::{
    cluster_with, rotate, run_script,
    supervisor::{IDLE, Supervisor, WATCH},
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    scaleway::{Scaleway, id},
    terminal::Terminal,
    vault::Vault,
};
use rustix::process::Signal;
use serde_json::json;
use std::fs;

fn is_running(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test]
async fn changed_new_and_deleted_secrets_restart_the_program() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let script = format!(r#"echo "started $A/$B."; {IDLE}"#);
    let command = run_script(&cluster, &format!("--prefix app/ {WATCH}"), &script);
    let supervisor = Supervisor::start(&cluster, command);
    supervisor.wait_for("started one/.").await;
    cluster.client().put("app/A", b"staged").await.expect("a put");
    rotate(&cluster, "app/B", "new").await;
    supervisor.wait_for("started one/new.").await;
    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("started two/new.").await;
    cluster.client().delete("app/B").await.expect("a deletion");
    supervisor.wait_for("started two/.").await;
    assert_eq!(supervisor.starts(), 4, "{}", supervisor.output());
}

#[tokio::test]
async fn a_restart_kills_descendants_that_ignore_sigterm() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let server = r#"[ $A = two ] || trap "" TERM; echo "started $A as $$"; [ $A = two ] || exec sleep 120"#;
    let options = format!("--prefix app/ {WATCH} --stop-timeout 1s");
    let command = run_script(&cluster, &options, &format!("sh -c '{server}' & {IDLE}"));
    let supervisor = Supervisor::start(&cluster, command);
    let old = supervisor.wait_for("started one as ").await;
    assert!(is_running(&old));
    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("started two").await;
    assert!(!is_running(&old));
}

#[tokio::test]
async fn a_signal_announces_a_rewritten_file() {
    let cluster = cluster_with(&[("app/key", "a long value")]).await;
    let script = format!(r#"trap 'echo "reloaded $(cat "$KEY")."' USR2; echo started; {IDLE}"#);
    let options = format!("--file KEY=app/key {WATCH} --signal USR2");
    let supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, &script));
    supervisor.wait_for("started").await;
    rotate(&cluster, "app/key", "short").await;
    supervisor.wait_for("reloaded short.").await;
    assert_eq!(supervisor.starts(), 1);
}

#[tokio::test]
async fn a_signal_without_a_file_causes_a_warning_at_the_start() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let options = format!("--prefix app/ {WATCH} --signal USR2");
    let supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, IDLE));
    supervisor.wait_for("it will miss every rotation").await;
}

#[tokio::test]
async fn signals_are_forwarded_and_the_exit_code_is_the_programs() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let script = format!("trap 'echo got USR1' USR1; trap 'exit 9' TERM; echo started; {IDLE}");
    let command = run_script(&cluster, &format!("--prefix app/ {WATCH}"), &script);
    let mut supervisor = Supervisor::start(&cluster, command);
    supervisor.wait_for("started").await;
    supervisor.signal(Signal::USR1);
    supervisor.wait_for("got USR1").await;
    supervisor.signal(Signal::TERM);
    assert_eq!(supervisor.exit().await.code(), Some(9));
}

#[tokio::test]
async fn the_program_does_not_outlive_a_killed_supervisor() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let script = format!("trap 'echo got TERM; exit' TERM; echo started; {IDLE}");
    let command = run_script(&cluster, &format!("--prefix app/ {WATCH}"), &script);
    let supervisor = Supervisor::start(&cluster, command);
    supervisor.wait_for("started").await;
    supervisor.signal(Signal::KILL);
    supervisor.wait_for("got TERM").await;
}

#[tokio::test]
async fn the_program_survives_an_outage_and_an_unusable_secret() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    let script = format!(r#"echo "started $A as $$"; {IDLE}"#);
    let mut command = run_script(&cluster, &format!("--prefix app/ {WATCH}"), &script);
    command.env("CONCLAVE_TIMEOUT_S", "3");
    let supervisor = Supervisor::start(&cluster, command);
    let program = supervisor.wait_for("started one as ").await;

    cluster.kill(0).await;
    supervisor.wait_for("its current values: unavailable").await;
    cluster.restart(0).await;
    supervisor.wait_for("watching the secrets again").await;
    rotate(&cluster, "app/A", "a\0b").await;
    supervisor.wait_for("NUL").await;
    assert!(is_running(&program) && supervisor.starts() == 1);

    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("started two").await;
}

/// Starts a watch of `app/` with a token whose policy is `policy`, and waits for the program.
async fn watch_with_policy(cluster: &TestCluster, policy: &str) -> Supervisor {
    let root = Vault::root(cluster);
    root.write_policy("app", policy).await;
    let (reader, _) = root.create_token(json!({"policies": ["app"]})).await;
    let script = format!(r#"echo "started $A/$DB_B."; {IDLE}"#);
    let mut command = run_script(cluster, &format!("--prefix app/ {WATCH}"), &script);
    command.env("CONCLAVE_TOKEN", reader.token());
    let supervisor = Supervisor::start(cluster, command);
    supervisor.wait_for("started one/pw.").await;
    supervisor
}

#[tokio::test]
async fn a_lost_permission_removes_no_variable() {
    let cluster = cluster_with(&[("app/A", "one"), ("app/db/B", "pw")]).await;
    let root = Vault::root(&cluster);
    let policy = r#"path "secret/+/app/*" { capabilities = ["read", "list"] }"#;
    let supervisor = watch_with_policy(&cluster, policy).await;

    let deny = |path: &str| format!("{policy}\npath {path:?} {{ capabilities = [\"deny\"] }}");
    root.write_policy("app", &deny("secret/+/app/db/*")).await;
    let warning = supervisor.wait_for("keeps running with its current values").await;
    assert!(warning.contains("app/db/B"), "{warning}");

    // A secret that can be read but no longer listed is still followed.
    root.write_policy("app", &deny("secret/metadata/app/db/*")).await;
    supervisor.wait_for(r#"left out "app/db/""#).await;
    rotate(&cluster, "app/db/B", "new").await;
    supervisor.wait_for("started one/new.").await;
    assert_eq!(supervisor.starts(), 2, "{}", supervisor.output());
}

#[tokio::test]
async fn a_deletion_is_confirmed_without_metadata() {
    let cluster = cluster_with(&[("app/A", "one"), ("app/db/B", "pw")]).await;
    let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }
                    path "secret/metadata/app/*" { capabilities = ["list"] }"#;
    let supervisor = watch_with_policy(&cluster, policy).await;
    Vault::root(&cluster)
        .delete("secret/data/app/db/B")
        .await
        .expect(204);
    supervisor.wait_for("started one/.").await;
    supervisor.wait_for(r#"left out "app/db/B""#).await;
}

#[tokio::test]
async fn a_disabled_version_removes_no_variable_without_metadata() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway.create("B", json!({"path": "/app/db"})).await;
    scaleway.add(id(&secret), b"pw").await;
    let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }
                    path "secret/metadata/app/*" { capabilities = ["list"] }"#;
    let supervisor = watch_with_policy(&cluster, policy).await;

    let disable = format!("secrets/{}/versions/1/disable", id(&secret));
    scaleway.post(&disable, json!({})).await.expect(200);
    let warning = supervisor.wait_for("keeps running with its current values").await;
    assert!(warning.contains(r#""app/db/B" is disabled"#), "{warning}");
    scaleway.add(id(&secret), b"new").await;
    supervisor.wait_for("started one/new.").await;
    assert_eq!(supervisor.starts(), 2, "{}", supervisor.output());
}

#[tokio::test]
async fn rotations_are_followed_when_the_prefix_can_no_longer_be_listed() {
    let cluster = cluster_with(&[("app/A", "one"), ("app/db/B", "pw")]).await;
    let policy = r#"path "secret/+/app/*" { capabilities = ["read", "list"] }"#;
    let supervisor = watch_with_policy(&cluster, policy).await;
    let read_only = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
    Vault::root(&cluster).write_policy("app", read_only).await;
    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("started two/pw.").await;
    supervisor.wait_for(r#"left out "app/""#).await;
}

#[tokio::test]
async fn the_token_is_renewed() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = Vault::root(&cluster);
    let policy = r#"path "secret/data/app/A" { capabilities = ["read"] }"#;
    root.write_policy("app", policy).await;
    let (reader, _) = root.create_token(json!({"policies": ["app"], "ttl": "1h"})).await;
    let mut command = run_script(&cluster, &format!("--env A=app/A {WATCH}"), IDLE);
    command.env("CONCLAVE_TOKEN", reader.token());
    let supervisor = Supervisor::start(&cluster, command);
    eventually("the token is renewed", TIMEOUT, async || {
        let token = reader.get("auth/token/lookup-self").await.expect(200).json();
        let is_renewed = token["data"]["last_renewal_time"].is_u64();
        is_renewed.then_some(()).ok_or_else(|| supervisor.output())
    })
    .await;
}

#[tokio::test]
async fn ctrl_c_reaches_the_program_once() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let traps = "trap 'echo interrupted' INT; trap 'exit 0' TERM";
    let script = format!(r#"{traps}; echo "started $A"; [ $A = one ] || exit 7; {IDLE}"#);
    let mut arguments = vec!["run", "--prefix", "app/"];
    arguments.extend(WATCH.split(' ').chain(["--", "sh", "-c", &script]));
    let mut terminal = Terminal::run(&cluster, &arguments).await;
    terminal.wait_for("started one").await;
    terminal.interrupt().await;
    terminal.wait_for("interrupted").await;
    // The restart takes at least one poll, so a forwarded copy of the signal would have arrived by then.
    rotate(&cluster, "app/A", "two").await;
    let (screen, code) = terminal.wait_for_exit().await;
    assert_eq!((screen.matches("interrupted").count(), code), (1, 7), "{screen}");
}

#[tokio::test]
async fn a_restarted_interactive_shell_gets_the_terminal() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let line = format!("run --prefix app/ {WATCH} --stop-timeout 1s -- env PS1=$A> HISTFILE= bash --norc");
    let mut terminal = Terminal::run(&cluster, &line.split(' ').collect::<Vec<_>>()).await;
    terminal.wait_for("one>").await;
    rotate(&cluster, "app/A", "two").await;
    terminal.answer("two>", "exit $((40 + 2))").await;
    let (screen, code) = terminal.wait_for_exit().await;
    assert!(code == 42 && !screen.contains("job control"), "{screen}");
}

#[tokio::test]
async fn a_new_override_and_its_deletion_restart_the_program() {
    let cluster = cluster_with(&[("common/A", "default"), ("prod/B", "1")]).await;
    let options = format!("--prefix common/ --prefix prod/ --override {WATCH}");
    let script = format!(r#"echo "started $A/$B."; {IDLE}"#);
    let supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, &script));
    supervisor.wait_for("started default/1.").await;
    rotate(&cluster, "prod/A", "own").await;
    rotate(&cluster, "prod/B", "2").await;
    supervisor.wait_for("started own/2.").await;
    rotate(&cluster, "common/A", "newer").await;
    cluster.client().delete("prod/A").await.expect("a deletion");
    supervisor.wait_for("started newer/2.").await;
    assert_eq!(supervisor.starts(), 3, "{}", supervisor.output());
}

#[tokio::test]
async fn named_files_are_replaced_and_those_of_a_killed_supervisor_removed() {
    let cluster = cluster_with(&[("app/key", "one")]).await;
    let parent = tempfile::tempdir_in("/dev/shm").expect("a directory on tmpfs");
    let files = format!("--file KEY=app/key --named-files={}", parent.path().display());
    let script = format!(r#"trap 'echo "reloaded $(cat "$KEY")."' USR2; echo "started with $KEY"; {IDLE}"#);
    let options = format!("{files} {WATCH} --signal USR2");
    let mut supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, &script));
    let path = supervisor.wait_for("started with ").await;
    let run_another = || {
        assert!(
            run_script(&cluster, &files, "true")
                .status()
                .expect("it runs")
                .success()
        )
    };
    run_another();
    assert_eq!(fs::read_to_string(&path).expect("the file is kept"), "one");
    rotate(&cluster, "app/key", "two").await;
    supervisor.wait_for("reloaded two.").await;
    supervisor.signal(Signal::KILL);
    supervisor.exit().await;
    run_another();
    assert_eq!(fs::read_dir(parent.path()).expect("the directory").count(), 0);
}
