//! The file and its key: their formats, and what makes them unusable.

use super::{
    APPROLE, FILE, OFFLINE, ONLINE, PREFIX, add_approle, assert_fails, cluster_with, file_path, printed,
    printed_offline, rotate, run, run_script,
};
use conclave_testkit::{
    TestCluster,
    prerequisites::install,
    programs::assert_succeeded,
    scaleway::{Scaleway, id},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{fs, process::Command, thread};

/// Runs a command of the `age` package in the cluster's directory.
fn age(cluster: &TestCluster, line: &str) -> String {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().expect("a program"));
    printed(command.args(words).current_dir(cluster.path()))
}

/// Runs the commands concurrently. Each must name the outage and its own reason.
fn assert_all_unusable(cases: Vec<(Command, &str)>) {
    thread::scope(|scope| {
        for (mut command, reason) in cases {
            scope.spawn(move || {
                let error = assert_fails(&mut command, 6, &format!("was not used, because {reason}"));
                assert!(error.contains("unavailable: "), "{error}");
            });
        }
    });
}

fn run_with(cluster: &TestCluster, from: &str, to: &str) -> Command {
    let options = format!("{APPROLE} {FILE} {OFFLINE}");
    assert!(options.contains(from), "{from}");
    run_script(cluster, &options.replacen(from, to, 1), "true")
}

#[tokio::test]
async fn a_file_that_is_old_corrupt_or_for_another_read_is_not_used() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    add_approle(&cluster).await;
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "one");
    cluster.kill(0).await;
    let file = fs::read(file_path(&cluster)).expect("the file");
    fs::write(cluster.path().join("short.age"), &file[..file.len() - 1]).expect("a file");

    let mut other_cluster = run(&cluster, APPROLE, OFFLINE);
    other_cluster.env("CONCLAVE_CA", cluster.layout().client_authority().0);
    let mut cases = vec![(other_cluster, "it is for another cluster")];
    for (from, to, reason) in [
        // A start waits longer than that for the nodes.
        ("max-age 1h", "max-age 1s", "it is too old"),
        ("secrets.age", "short.age", "it is corrupt"),
        (
            "key-file key",
            "key-file other-key",
            "it is corrupt, or was encrypted with another key",
        ),
        ("web-id", "other-id", "it is for another role"),
        (APPROLE, PREFIX, "it is for another role"),
        ("app/", "app/db/", "it is for another selection"),
        ("app/", "app/ --mount team", "it is for another selection"),
        (
            "app/",
            "app/ --namespace team --login-namespace root",
            "it is for another selection",
        ),
    ] {
        cases.push((run_with(&cluster, from, to), reason));
    }
    assert_all_unusable(cases);
    assert_eq!(fs::read(file_path(&cluster)).expect("the file"), file);
}

#[tokio::test]
async fn the_age_program_decrypts_the_file_and_its_times_are_enforced() {
    if install("age").await.is_none() {
        return;
    }
    let mut cluster = cluster_with(&[]).await;
    let root = add_approle(&cluster).await;
    root.post("secret/metadata/app/A", json!({"delete_version_after": "2h"}))
        .await
        .expect(204);
    root.put("app/A", json!({"k": "v"})).await;
    age(&cluster, "age-keygen -o key");
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), r#"{"k":"v"}"#);
    cluster.kill(0).await;

    let text = age(&cluster, "age --decrypt --identity key secrets.age");
    let secret_id = fs::read_to_string(cluster.path().join("secret-id")).expect("the secret ID");
    assert!(!text.contains(&secret_id) && !text.contains("web-id"), "{text}");
    let content: Value = serde_json::from_str(&text).expect("JSON");
    let (expiry, now_ms) = (
        "/snapshot/secrets/0/limits/expires_ms",
        Timestamp::now().as_millisecond(),
    );
    let expires_ms = content
        .pointer(expiry)
        .and_then(Value::as_i64)
        .expect("an expiry");
    assert!((3_600_000..10_800_000).contains(&(expires_ms - now_ms)), "{text}");

    let mut cases = Vec::new();
    for (pointer, value, reason) in [
        (
            "/snapshot/confirmed_ms",
            json!(now_ms + 3_600_000),
            "it is from the future",
        ),
        (expiry, json!(now_ms), r#""app/A" expired on"#),
        // The public key is not enough to write a file.
        (
            "/key_hash",
            json!("0"),
            "another program or a newer release wrote it",
        ),
    ] {
        let (mut content, name) = (content.clone(), format!("{}.age", cases.len()));
        *content.pointer_mut(pointer).expect("a field") = value;
        fs::write(cluster.path().join("edited"), content.to_string()).expect("a file");
        age(
            &cluster,
            &format!("age --encrypt --identity key --output {name} edited"),
        );
        cases.push((run_with(&cluster, "secrets.age", &name), reason));
    }
    assert_all_unusable(cases);
}

#[tokio::test]
async fn a_denial_keeps_an_unrelated_file_and_replacing_one_warns() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    let output = run(&cluster, APPROLE, ONLINE).output().expect("it runs");
    assert_eq!(assert_succeeded("conclave", &output), "one");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains("another role or client certificate, and was replaced"),
        "{errors}"
    );

    let file = fs::read(file_path(&cluster)).expect("the file");
    let (other_role, typo) = (
        APPROLE.replace("web-id", "other-id"),
        APPROLE.replace("app/", "app/x/"),
    );
    let kept = "was kept, because it is for another";
    assert_fails(
        &mut run(&cluster, &other_role, ONLINE),
        4,
        &format!("{kept} role"),
    );
    assert_fails(&mut run(&cluster, &typo, ONLINE), 3, &format!("{kept} selection"));
    assert_eq!(fs::read(file_path(&cluster)).expect("the file"), file);

    // A rejected login concerns all selections of the caller.
    root.delete("auth/approle/role/web").await.expect(204);
    assert_fails(&mut run(&cluster, &typo, ONLINE), 4, "was deleted");
    assert!(!file_path(&cluster).exists());
}

/// Asserts that the program starts with this warning, and that no file is left.
#[track_caller]
fn assert_not_written(cluster: &TestCluster, values: &str, reason: &str) {
    let output = run(cluster, PREFIX, ONLINE).output().expect("it runs");
    assert_eq!(assert_succeeded("conclave", &output), values);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains(&format!("secrets.age was not written, because {reason}")),
        "{errors}"
    );
    assert!(
        errors.contains("a start during an outage will fail") && !file_path(cluster).exists(),
        "{errors}"
    );
}

#[tokio::test]
async fn a_version_with_a_read_limit_is_never_stored() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    let scaleway = Scaleway::full(&cluster).await;
    let policy = json!({"expires_once_accessed": true, "action": "disable"});
    let secret = scaleway
        .create("B", json!({"path": "/app", "ephemeral_policy": policy}))
        .await;
    scaleway.add(id(&secret), b"once").await;
    assert_not_written(&cluster, "oneonce", r#""app/B" has a read limit"#);
}

#[tokio::test]
async fn a_file_that_cannot_be_replaced_is_removed_once_it_is_outdated() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    // This also stops root, unlike permissions.
    fs::create_dir(cluster.path().join("secrets.age.unfinished")).expect("a directory");
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    assert!(file_path(&cluster).exists());
    rotate(&cluster, "app/A", "two").await;
    assert_not_written(&cluster, "two", "of an error");
}

#[tokio::test]
async fn a_key_is_read_however_it_was_saved() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    cluster.kill(0).await;
    let key = fs::read_to_string(cluster.path().join("key")).expect("the key");
    let key = key.trim();
    let commented = format!("\u{feff}Public key: age1x\r\n# was: {key}X\r\n\r\n  {key} \r\n");
    let files = [
        key.to_lowercase().into_bytes(),
        format!("KEY=\"{key}\"").into_bytes(),
        commented.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        commented.into_bytes(),
    ];
    thread::scope(|scope| {
        for (position, content) in files.iter().enumerate() {
            fs::write(cluster.path().join(format!("key-{position}")), content).expect("a file");
            let file = FILE.replace("key-file key", &format!("key-file key-{position}"));
            let mut command = run_script(&cluster, &format!("{PREFIX} {file} {OFFLINE}"), "printf $A");
            scope.spawn(move || assert_eq!(printed_offline(&mut command, "no node can be reached"), "one"));
        }
    });

    for (content, problem) in [
        (String::new(), "has no key"),
        ("age1publickey".to_owned(), "has no key"),
        (key[..key.len() - 1].to_owned(), "is truncated"),
        (format!("{key}\n{key}"), "more than one key"),
    ] {
        fs::write(cluster.path().join("key"), content).expect("a file");
        let error = assert_fails(&mut run(&cluster, PREFIX, OFFLINE), 2, problem);
        assert!(!error.contains(&key[20..40]), "{error}");
    }
}

#[test]
fn incomplete_and_conflicting_options_are_rejected() {
    let cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    fs::create_dir(cluster.path().join("directory")).expect("a directory");
    fs::write(cluster.path().join("notes.txt"), "precious").expect("a file");
    for (options, cause) in [
        ("--fallback secrets.age".to_owned(), "--fallback-key-file"),
        (FILE.replace(" --fallback-max-age 1h", ""), "--fallback-max-age"),
        ("--fallback-when-sealed".to_owned(), "--fallback <FILE>"),
        (FILE.replace(" --fallback-create-key", ""), "key: No such file"),
        (
            format!("{FILE} --credentials database/creds/web"),
            "cannot be used with",
        ),
        (format!("{FILE} --certificate pki/web"), "cannot be used with"),
        (FILE.replace("secrets.age", "./key"), "is its own key file"),
        (FILE.replace("secrets.age", "directory"), "is not a regular file"),
        (FILE.replace("secrets.age", "notes.txt"), "is not an age file"),
    ] {
        assert_fails(
            &mut run_script(&cluster, &format!("{PREFIX} {options}"), "echo started"),
            2,
            cause,
        );
    }
}
