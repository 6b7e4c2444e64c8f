//! `conclave run` without `--watch`.

use super::{assert_fails, cluster_with, printed, run_script};
use conclave_testkit::{BINARY, programs::stdout_text, vault::Vault};
use serde_json::json;
use std::{
    fs,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, Stdio},
};

const DATABASE: (&str, &str) = ("shared/db", r#"{"user":"ada","port":5432}"#);

#[tokio::test]
async fn every_kind_of_source_reaches_the_program() {
    let cluster = cluster_with(&[
        ("app/dev/API_KEY", "two\nlines $(id)"),
        ("app/dev/mail/from-address", "a@example.org"),
        ("app/development/OTHER", "no"),
        DATABASE,
    ])
    .await;
    let references = "# Safe to commit\nDB_PORT=conclave://shared/db#port\n";
    fs::write(cluster.path().join("refs.env"), references).expect("a file");
    let options = "--prefix app/dev --env DB_USER=shared/db#user --env-file refs.env --fields-of shared/db";
    let script = r#"printf '%s|' "$API_KEY" "$MAIL_FROM_ADDRESS" "$DB_USER" "$DB_PORT" "$user"; env | grep -c OTHER=no; :"#;
    assert_eq!(
        printed(&mut run_script(&cluster, options, script)),
        "two\nlines $(id)|a@example.org|ada|5432|ada|0\n"
    );
    let mut split = run_script(&cluster, "--prefix shared/ --split-fields", "echo $DB_USER");
    assert_eq!(printed(&mut split), "ada\n");
}

#[tokio::test]
async fn a_token_reads_another_mount_and_is_not_inherited() {
    let cluster = cluster_with(&[]).await;
    let root = Vault::root(&cluster);
    let mount = json!({"type": "kv", "options": {"version": "2"}});
    root.post("sys/mounts/team", mount).await.expect(204);
    let secret = json!({"data": {"password": "pw"}});
    root.post("team/data/db", secret).await.expect(200);
    let policy = r#"path "team/data/db" { capabilities = ["read"] }"#;
    root.write_policy("db", policy).await;
    let (reader, _) = root.create_token(json!({"policies": ["db"]})).await;

    let mut command = run_script(&cluster, "--mount team --env DB=db#password", "env");
    command.env("CONCLAVE_TOKEN", reader.token());
    command.env("VAULT_TOKEN", "s.another-token");
    let environment = printed(&mut command);
    assert!(environment.lines().any(|line| line == "DB=pw"));
    for credential in [reader.token(), "s.another-token", "CONCLAVE_CLIENT_"] {
        assert!(!environment.contains(credential), "{credential}");
    }
}

#[tokio::test]
async fn the_program_takes_over_the_process() {
    let cluster = cluster_with(&[("app/A", "a")]).await;
    let mut command = run_script(&cluster, "--prefix app/", "echo $$; exit 42");
    let child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let pid = child.id();
    let output = child.wait_with_output().expect("it exits");
    assert_eq!(output.status.code(), Some(42));
    assert_eq!(stdout_text(&output), format!("{pid}\n"));

    for options in ["--prefix app/", "--prefix app/ --watch"] {
        let status = |script| run_script(&cluster, options, script).status().expect("it runs");
        assert_eq!(status("exit 7").code(), Some(7), "{options}");
        assert_eq!(status("kill -TERM $$").signal(), Some(15), "{options}");
        for (program, code) in [("/nonexistent/program", 127), ("/", 126)] {
            let mut command = cluster.command();
            command.arg("run").args(options.split(' ')).args(["--", program]);
            let output = command.output().expect("it runs");
            assert_eq!(output.status.code(), Some(code), "{options}: {output:?}");
        }
    }
}

#[tokio::test]
async fn the_program_keeps_the_callers_core_dump_limits() {
    let cluster = cluster_with(&[("app/A", "a")]).await;
    let limits = "ulimit -S -c; ulimit -H -c";
    for options in ["", "--watch"] {
        let script = format!(
            r#"ulimit -S -c "$(ulimit -H -c)"; {limits}; "$0" run --prefix app/ {options} -- sh -c '{limits}'"#
        );
        let mut shell = Command::new("sh");
        let conclave = cluster.command();
        shell.envs(
            conclave
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        let output = printed(shell.args(["-c", &script]).arg(*BINARY));
        let lines: Vec<&str> = output.lines().collect();
        assert_eq!(lines[..2], lines[2..], "{options}");
    }
}

#[tokio::test]
async fn only_an_option_overrides_an_inherited_or_reserved_variable() {
    let cluster = cluster_with(&[("app/PORT", "80"), ("node/NODE_OPTIONS", "--trace-warnings")]).await;
    let mut command = run_script(&cluster, "--prefix app/", "echo $PORT");
    let output = command.env("PORT", "3000").output().expect("it runs");
    assert_eq!(stdout_text(&output), "3000\n");
    assert!(String::from_utf8_lossy(&output.stderr).contains("PORT"));

    let options = "--prefix app/ --prefix node/ --env PORT=app/PORT --env NODE_OPTIONS=node/NODE_OPTIONS";
    let mut command = run_script(&cluster, options, "echo $PORT $NODE_OPTIONS");
    assert_eq!(printed(command.env("PORT", "3000")), "80 --trace-warnings\n");
}

#[tokio::test]
async fn the_program_does_not_start_unless_it_gets_everything() {
    let large = "x".repeat(200_000);
    let cluster = cluster_with(&[
        ("good/A", "hunter2"),
        ("loader/LD_PRELOAD", "hunter2"),
        ("twice/a-b", "hunter2"),
        ("twice/a/b", "hunter2"),
        ("binary/KEY", "hunter2\0"),
        ("large/KEY", large.as_str()),
        DATABASE,
    ])
    .await;
    fs::write(cluster.path().join("values.env"), "B=good/A\nC=hunter2\n").expect("a file");
    for (options, code, cause) in [
        ("--env B=missing/secret", 3, "missing/secret"),
        ("--env B=shared/db#password", 3, "password"),
        ("--prefix typo/", 3, "typo/"),
        ("--prefix loader/", 5, "LD_PRELOAD"),
        ("--prefix twice/", 5, "A_B"),
        ("--prefix binary/", 5, "NUL"),
        ("--prefix large/", 5, "200000 bytes"),
        ("--env-file values.env", 5, "line 2"),
        ("--env B=good/A --file B=good/A", 2, "sets B"),
        ("--signal HUP", 2, "--watch"),
    ] {
        let mut command = run_script(&cluster, &format!("--prefix good/ {options}"), "echo started");
        let output = command.output().expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{options}: {error}");
        assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        assert_eq!(stdout_text(&output), "", "{options}");
    }
}

#[tokio::test]
async fn a_file_is_private_and_disappears_with_the_program() {
    let cluster = cluster_with(&[("app/key", "a\0b")]).await;
    // Python closes inherited descriptors in its children, as this subshell does.
    let script =
        r#"bash -c 'eval "exec ${KEY##*/}<&-"; cat "$KEY"'; echo; stat -L -c %a "$KEY"; echo "$KEY""#;
    for options in ["--prefix app/ --file KEY=app/key", "--file KEY=app/key --watch"] {
        let output = printed(&mut run_script(&cluster, options, script));
        let lines: Vec<&str> = output.lines().collect();
        assert_eq!(lines[..2], ["a\0b", "400"], "{options}");
        assert!(lines[2].starts_with("/proc/") && !Path::new(lines[2]).exists());
    }
}

#[tokio::test]
async fn a_named_file_has_a_real_path_until_the_program_exits() {
    let cluster = cluster_with(&[("app/key", "k")]).await;
    let script =
        r#"f=$(realpath -e "$KEY"); cat "$f"; echo; stat -c %a "$f" "${f%/*}"; echo "${f%/*}"; exit 7"#;
    let output = run_script(&cluster, "--file KEY=app/key --named-files", script).output();
    let output = output.expect("it runs");
    let text = stdout_text(&output);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        (&lines[..3], output.status.code()),
        (&["k", "400", "700"][..], Some(7))
    );
    assert!(!Path::new(lines[3]).exists());
    let mut elsewhere = run_script(&cluster, "--file KEY=app/key --named-files=/proc", "true");
    assert_fails(&mut elsewhere, 2, "tmpfs");
}

#[tokio::test]
async fn a_later_prefix_overrides_on_request_and_only_if_it_is_readable() {
    let secrets = [
        ("common/HOST", "default"),
        ("common/PORT", "1"),
        ("prod/HOST", "prod"),
        ("prod/KEY", "k"),
    ];
    let cluster = cluster_with(&secrets).await;
    let (layers, script) = ("--prefix common/ --prefix prod/", "echo $HOST $PORT");
    assert_fails(&mut run_script(&cluster, layers, script), 5, "--override");
    let options = format!("{layers} --override");
    assert_eq!(
        printed(
            run_script(&cluster, &options, script)
                .env_remove("PORT")
                .env_remove("HOST")
        ),
        "prod 1\n"
    );
    let export = ["export", "--override", "--prefix", "prod/", "--prefix", "common/"];
    assert_eq!(cluster.succeed(&export), "HOST='default'\nKEY='k'\nPORT='1'\n");

    let root = Vault::root(&cluster);
    let policy = r#"path "secret/data/*" { capabilities = ["read"] }
                    path "secret/metadata/*" { capabilities = ["list"] }
                    path "secret/data/prod/HOST" { capabilities = ["deny"] }"#;
    root.write_policy("app", policy).await;
    let (reader, _) = root.create_token(json!({"policies": ["app"]})).await;
    let mut command = run_script(&cluster, &options, script);
    command.env("CONCLAVE_TOKEN", reader.token());
    assert_fails(&mut command, 5, r#"may be overridden by "prod/HOST""#);
}

#[tokio::test]
async fn all_reserved_variables_are_named_and_can_be_allowed_or_excluded() {
    let secrets = [
        ("app/ENV", "prod"),
        ("app/PIP_A", "a"),
        ("app/LD_SDK_KEY", "sdk"),
        ("app/clé", "x"),
    ];
    let cluster = cluster_with(&secrets).await;
    let (options, script) = (
        "--prefix app/ --exclude app/clé",
        r#"echo "$ENV/$PIP_A/$LD_SDK_KEY""#,
    );
    let error = assert_fails(&mut run_script(&cluster, options, script), 5, "--allow ENV");
    assert!(
        error.contains("--exclude PIP_A") && !error.contains("LD_SDK_KEY"),
        "{error}"
    );
    let mut command = run_script(
        &cluster,
        &format!("{options} --allow ENV --exclude PIP_*"),
        script,
    );
    assert_eq!(printed(command.env_remove("ENV")), "prod//sdk\n");
    let reads = |secret| cluster.succeed(&["audit", "list", "--action", "get", "--secret", secret]);
    assert_eq!(reads("app/ENV").matches("app/ENV").count(), 2);
    assert_eq!(reads("app/PIP_A").matches("app/PIP_A").count(), 1);
}

#[tokio::test]
async fn an_excluded_directory_is_left_out_with_its_secrets() {
    let cluster = cluster_with(&[("app/admin/a/key", "a"), ("app/admins", "b")]).await;
    let export = cluster.succeed(&["export", "--prefix", "app/", "--exclude", "app/admin/"]);
    assert_eq!(export.trim_end(), "admins='b'");
}

#[tokio::test]
async fn a_references_file_has_literals_and_variables() {
    let cluster = cluster_with(&[("app/dev/key", "k")]).await;
    let references = "\u{feff}KEY=app/${STAGE}/key\r\nAPP_PORT=3000\r\nLEVEL=literal:info\r\n";
    fs::write(cluster.path().join("refs.env"), references).expect("a file");
    let mut command = run_script(&cluster, "--env-file refs.env", "echo $KEY $APP_PORT $LEVEL");
    assert_eq!(printed(command.env("STAGE", "dev")), "k 3000 info\n");
    assert_fails(command.env_remove("STAGE"), 5, "line 1: the variable STAGE");
}

#[tokio::test]
async fn a_reference_with_the_scheme_and_a_field_are_not_expanded() {
    let secrets = [("app/${STAGE}/key", "k"), ("app/db", r#"{"${STAGE}":"f"}"#)];
    let cluster = cluster_with(&secrets).await;
    let write = |text: &str| fs::write(cluster.path().join("refs.env"), text).expect("a file");
    let mut command = run_script(&cluster, "--env-file refs.env", "echo $KEY $OTHER");
    command.env("STAGE", "dev");
    write("KEY=conclave://app/${STAGE}/key\nOTHER=app/db#${STAGE}\n");
    assert_eq!(printed(&mut command), "k f\n");
    write("KEY=conclave://app/${STAGE}/key\nOTHER=text\n");
    assert_eq!(printed(&mut command), "k text\n");
    write("KEY=conclave://app/${STAGE}/missing\n");
    assert_fails(&mut command, 3, "in a path without conclave://");
}
