//! `conclave run --mask`.

use super::{
    assert_fails, cluster_with, printed, rotate, run_script,
    supervisor::{IDLE, Supervisor, WATCH},
};
use conclave_testkit::{TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, File},
    io::{Read, Write},
    os::unix::process::ExitStatusExt,
    process::{Child, ExitStatus, Stdio},
};

const PASSWORD: &str = r#"it's "p@ss/w0rd" &?>~"#;
const MASK: &str = "--prefix app/ --mask";

async fn exit_of(child: &mut Child) -> ExitStatus {
    eventually("the supervisor exits", TIMEOUT, async || {
        let status = child.try_wait().expect("its status");
        status.ok_or_else(|| "it runs".to_owned())
    })
    .await
}

#[tokio::test]
async fn traces_variables_fields_and_keys_are_hidden() {
    let key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    let cluster = cluster_with(&[
        ("app/PASSWORD", PASSWORD),
        ("app/DB", r#"{"user": "web", "login": {"token": "nested-token"}}"#),
        ("app/PIN", "1234567"),
        ("app/KEY", &key),
        ("app/LONG", &"wrapped by base64 ".repeat(5)),
        ("other/file", "only in a file\n"),
    ])
    .await;
    fs::write(cluster.path().join("references"), "STAGE=literal:production\n").expect("a file");
    let script = r#"
        env | grep -E '^(PASSWORD|DB|PIN|STAGE)=' | sort
        printf %s "$KEY"; printf %s "$KEY" | sed -n 's/^/> /;2p'; cat "$FILE"; echo web nested-token
        printf %s "$LONG" | base64
        for user in a ab abc; do printf %s "$user:$PASSWORD" | base64; done
        bash -xc ': "$PASSWORD"'"#;
    let options = format!("{MASK} --file FILE=other/file --env-file references");
    let output = run_script(&cluster, &options, script).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "DB=***\nPASSWORD=***\nPIN=1234567\nSTAGE=production\n***\n> ***\n***\nweb ***\n***\n\
         YTp***4=\nYWI6***\nYWJjOm***g==\n"
    );
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "conclave: shorter than 8 bytes, so not masked: PIN\n+ : '***'\n"
    );

    rotate(&cluster, "other/file", &"/".repeat(900_000)).await;
    assert_fails(
        &mut run_script(&cluster, &options, "echo"),
        5,
        "too large for --mask",
    );
}

#[tokio::test]
async fn the_quoting_of_shells_is_hidden() {
    let cluster = cluster_with(&[
        ("app/SECRET_A", r#"hidden $`\" it's hidden'"#),
        ("app/SECRET_B", "hidden ä\t\u{2028}'hidden"),
    ])
    .await;
    let script = r#"
        export -p | grep -a SECRET_
        for locale in C C.UTF-8; do
            LC_ALL=$locale bash -c 'export -p | grep -a SECRET_; set -x; printf "%q\n" "$SECRET_A" "$SECRET_B"' 2>&1
        done"#;
    let output = printed(&mut run_script(&cluster, MASK, script));
    assert!(!output.contains("hidden"), "{output}");
    assert_eq!(output.matches("***").count(), 14, "{output}");
}

#[tokio::test]
async fn other_output_its_order_and_the_exit_status_are_unchanged() {
    let cluster = cluster_with(&[("app/A", "secret-value")]).await;
    let mut bytes: Vec<u8> = (0..=255).cycle().take(300_000).collect();
    bytes.extend(b"secret-valu");
    fs::write(cluster.path().join("bytes"), &bytes).expect("a file");
    let output = run_script(&cluster, MASK, "cat bytes; cat bytes >&2; exit 42").output();
    let output = output.expect("it runs");
    assert_eq!(output.status.code(), Some(42));
    assert!(output.stdout == bytes && output.stderr == bytes);

    let script = "for n in $(seq 200); do echo out $A; echo error >&2; done; kill -USR1 $$";
    let mut supervisor = Supervisor::start(&cluster, run_script(&cluster, MASK, script));
    assert_eq!(supervisor.exit().await.signal(), Some(Signal::USR1.as_raw()));
    assert_eq!(supervisor.output(), "out ***\nerror\n".repeat(200));
}

#[tokio::test]
async fn a_prompt_appears_and_a_value_can_span_two_writes() {
    let cluster = cluster_with(&[("app/A", "secret-value")]).await;
    let mut command = run_script(
        &cluster,
        MASK,
        "printf 'Go on? secret'; read answer; echo -value $answer",
    );
    let log = cluster.path().join("log");
    command.stdout(File::create(&log).expect("a file"));
    let mut child = command.stdin(Stdio::piped()).spawn().expect("it starts");
    eventually("the prompt appears", TIMEOUT, async || {
        let output = fs::read_to_string(&log).expect("the log");
        (output == "Go on? ").then_some(()).ok_or(output)
    })
    .await;
    writeln!(child.stdin.take().expect("piped"), "yes").expect("a write");
    assert!(exit_of(&mut child).await.success());
    assert_eq!(fs::read_to_string(&log).expect("the log"), "Go on? *** yes\n");
}

#[tokio::test]
async fn background_processes_do_not_delay_the_exit() {
    let cluster = cluster_with(&[("app/A", "secret-value")]).await;
    // One is silent until the test closes its input, and the other writes until its pipe is closed.
    let script = "exec 3<&0; cat <&3 & yes >&2 & echo $A; exit 3";
    let mut command = run_script(&cluster, MASK, script);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = command.spawn().expect("it starts");
    assert_eq!(exit_of(&mut child).await.code(), Some(3));
    assert_eq!(child.wait_with_output().expect("its output").stdout, b"***\n");
}

#[tokio::test]
async fn closed_full_and_slow_outputs_are_handled() {
    let cluster = cluster_with(&[("app/A", "secret-value")]).await;
    let start = |script: &str| {
        let mut command = run_script(&cluster, MASK, script);
        command.stdout(Stdio::piped()).spawn().expect("it starts")
    };
    let mut child = start("yes; exit $?");
    drop(child.stdout.take());
    assert_eq!(
        exit_of(&mut child).await.code(),
        Some(128 + Signal::PIPE.as_raw())
    );

    let mut command = run_script(&cluster, MASK, "echo lost");
    command.stdout(File::create("/dev/full").expect("the device"));
    assert_fails(&mut command, 1, "cannot write the program's output");

    // The output exceeds one pipe, so the supervisor is blocked in a write. It still forwards a signal, and loses nothing.
    let mut child = start(&format!(
        "trap 'touch ended; exit 9' TERM; head -c 100000 /dev/zero; touch written; {IDLE}"
    ));
    let wait_for_file = async |name: &str| {
        let path = cluster.path().join(name);
        eventually(name, TIMEOUT, async || {
            fs::metadata(&path).map_err(|error| error.to_string())
        })
        .await
    };
    wait_for_file("written").await;
    kill_process(Pid::from_child(&child), Signal::TERM).expect("it runs");
    wait_for_file("ended").await;
    let mut output = Vec::new();
    child
        .stdout
        .take()
        .expect("piped")
        .read_to_end(&mut output)
        .expect("a read");
    assert_eq!(
        (output.len(), exit_of(&mut child).await.code()),
        (100_000, Some(9))
    );

    // After the program's exit, a signal ends the wait for the reader. Output is lost, so that is no success.
    let mut child = start("head -c 100000 /dev/zero; echo $$ > new; mv new pid");
    wait_for_file("pid").await;
    let pid = fs::read_to_string(cluster.path().join("pid")).expect("the file");
    eventually("the program is reaped", TIMEOUT, async || {
        let is_gone = fs::metadata(format!("/proc/{}", pid.trim())).is_err();
        is_gone.then_some(()).ok_or_else(|| "it exists".to_owned())
    })
    .await;
    kill_process(Pid::from_child(&child), Signal::TERM).expect("it runs");
    assert_eq!(exit_of(&mut child).await.code(), Some(1));
}

#[tokio::test]
async fn new_and_earlier_values_are_hidden_after_rotations() {
    for action in ["--stop-timeout 10s", "--signal USR2"] {
        let cluster = cluster_with(&[("app/key", "rotated value 1"), ("app/PIN", "1")]).await;
        let script = format!(
            r#"show() {{ cat "$KEY" >> all; printf , >> all; echo "$(tail -c 1 "$KEY") is $(cat all)"; }}
               trap show USR2; show; {IDLE}"#
        );
        let options = format!("{MASK} --file KEY=app/key {WATCH} {action}");
        let supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, &script));
        for number in 1..=4 {
            if number > 1 {
                rotate(&cluster, "app/key", &format!("rotated value {number}")).await;
            }
            assert_eq!(
                supervisor.wait_for(&format!("{number} is ")).await,
                "***,".repeat(number)
            );
        }
        assert_eq!(supervisor.output().matches("not masked: PIN").count(), 1);
    }
}
