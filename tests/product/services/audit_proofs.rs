//! Audit log proofs. An export is verified offline, by the CLI and by independent verifiers, and every kind
//! of tampering is detected and described.

use conclave_fault_layer::copy_directory;
use conclave_proto::messages::AuditListRequest;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, go::GoModule, prerequisites::has_python_verifier, requests::metric,
};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

struct Auditor {
    cluster: TestCluster,
    /// The output of `audit key`.
    keys: String,
}

/// An exported bundle that a test can tamper with.
#[derive(Clone)]
struct Bundle {
    lines: Vec<Value>,
    path: PathBuf,
}

#[tokio::test]
async fn an_export_is_verified_and_tampering_is_reported() {
    let auditor = Auditor::with_history().await;
    let all = auditor.export("all", &[]);
    let records = all.entries().len();
    assert!(records > 20, "{records} records");
    assert_eq!(
        all.entries()[0]["leaf"],
        0,
        "the new cluster's first entry is included"
    );
    assert_eq!(auditor.verify(&all, &[]), Vec::<String>::new());

    let altered = |change: &dyn Fn(&mut Bundle)| {
        let mut bundle = all.clone();
        change(&mut bundle);
        bundle.write();
        auditor.verify(&bundle, &[])
    };
    // Entry 0 is on the line after the header.
    let put = 1 + all
        .entries()
        .iter()
        .position(|record| record["action"] == "put")
        .expect("a put");
    let leaf = put - 1;
    let named = |what: &str| vec![format!("record {leaf} was {what}")];
    let someone_else = |bundle: &mut Bundle| {
        let plain = bundle.lines[put]["opening"]["plain"]
            .as_str()
            .expect("it is opened");
        bundle.lines[put]["opening"]["plain"] =
            plain.replace("\"principal\":\"", "\"principal\":\"not-").into();
    };
    assert_eq!(
        altered(&someone_else),
        named("altered: its opening (who, from where, about what) is not the recorded one")
    );
    assert_eq!(
        altered(&|bundle| bundle.lines[put]["time_ms"] = 1.into()),
        named("altered: its time is not the recorded one")
    );
    assert_eq!(
        altered(&|bundle| bundle.lines[put]["preimage"] = bundle.lines[put + 1]["preimage"].clone())[0],
        named("altered: the cluster never recorded it so")[0]
    );
    assert_eq!(
        altered(&|bundle| drop(bundle.lines.remove(put)))[..],
        [format!("record {leaf} is missing")]
    );
    assert_eq!(
        altered(&|bundle| bundle.lines.insert(put, bundle.lines[put].clone())),
        named("added: it is there already")
    );
    assert_eq!(
        altered(&|bundle| bundle.lines.swap(put - 1, put)),
        [format!("record {} was moved: it belongs further up", leaf - 1)]
    );
    let after_its_end = altered(&|bundle| bundle.lines.push(bundle.lines[put].clone()));
    assert_eq!(after_its_end.len(), 1, "{after_its_end:?}");
    let cut_off = altered(&|bundle| bundle.lines.truncate(20));
    assert_eq!(
        cut_off,
        [
            "the bundle was cut off".to_owned(),
            format!("records 19 to {} are missing", all.entries().len() - 1)
        ]
    );

    // Another cluster's key is rejected.
    let other =
        "conclave/00000000000000000000000000000000+00000000+AQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let refused = auditor
        .cluster
        .run(&["audit", "verify", &all.name(), "--key", other]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
}

#[tokio::test]
async fn a_bundle_about_one_secret_has_all_of_it_and_nothing_else() {
    let auditor = Auditor::with_history().await;
    let about = auditor.export("one", &["--secret", "prod/db"]);
    assert_eq!(auditor.verify(&about, &[]), Vec::<String>::new());
    let actions: Vec<&str> = about
        .entries()
        .iter()
        .filter_map(|record| record["action"].as_str())
        .collect();
    assert_eq!(
        actions,
        // The last entry is the export itself.
        ["put", "get", "put", "get", "audit-read"],
        "{about:?}",
        about = about.lines
    );
    let text = fs::read_to_string(&about.path).expect("the bundle");
    assert!(text.contains("prod/db") && !text.contains("other/"), "{text}");

    for gone in [1, 2, 4] {
        let mut less = about.clone();
        less.lines.remove(gone);
        less.write();
        let faults = auditor.verify(&less, &[]);
        assert!(!faults.is_empty(), "{gone}");
    }
    // An export of several secrets has one complete bundle per secret.
    let team = auditor.export("team", &["--secret", "other/*", "--secret", "prod/db"]);
    let text = fs::read_to_string(&team.path).expect("the bundle");
    assert_eq!(text.matches("conclave_audit_bundle").count(), 11);
    let verify = ["audit", "verify", &team.name(), "--key", &auditor.keys];
    let stdout = auditor.cluster.succeed(&verify);
    assert!(
        stdout.contains("all records about secret/other/7: 3, each as it was recorded"),
        "{stdout}"
    );
    assert!(!has_python_verifier() || auditor.verify_in_python(&team).0);
    let last = text.lines().count() - 2;
    let less: Vec<&str> = text
        .lines()
        .enumerate()
        .filter(|(line, _)| *line != last)
        .map(|(_, line)| line)
        .collect();
    fs::write(&team.path, less.join("\n")).expect("it is written");
    let refused = auditor.cluster.run(&verify);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    assert!(!has_python_verifier() || !auditor.verify_in_python(&team).0);

    let mut foreign = auditor.export("all", &[]);
    foreign.lines[0]["secret"] = json!("prod/db");
    foreign.write();
    assert!(
        auditor
            .verify(&foreign, &[])
            .iter()
            .any(|fault| fault.ends_with("is not shown to be about this secret"))
    );
}

#[tokio::test]
async fn a_later_log_continues_an_earlier_checkpoint() {
    let auditor = Auditor::with_history().await;
    let checkpoint = auditor.cluster.succeed(&["audit", "checkpoint"]);
    let previous = auditor.cluster.path().join("checkpoint");
    fs::write(&previous, checkpoint).expect("it is written");
    let option = ["--previous", previous.to_str().expect("a path in UTF-8")];
    for version in 0..300 {
        let name = format!("later/{}", version % 7);
        auditor
            .cluster
            .client()
            .put(&name, b"value")
            .await
            .expect("a put");
    }
    let later = auditor.export("later", &option);
    assert_eq!(auditor.verify(&later, &option), Vec::<String>::new());
    let in_python = |bundle: &Bundle| auditor.verify_in_python_with(bundle, &option).0;
    assert!(!has_python_verifier() || in_python(&later));
    let since = later.entries()[100]["time_ms"].as_u64().expect("a time");
    let times = auditor.export("times", &["--since", &time(since), "--until", &time(since + 1)]);
    assert_eq!(auditor.verify(&times, &[]), Vec::<String>::new());
    assert!(times.entries().len() < later.entries().len());
    // Verification fails without the consistency proof, and for a different history.
    let without = auditor.export("without", &[]);
    let faults = auditor.verify(&without, &option);
    assert_eq!(
        faults,
        ["nothing shows that the log continues the earlier checkpoint: export with --previous"]
    );
    let mut another = later.clone();
    another.lines[0]["continues"]["proof"][0] = another.lines[1]["proof"][0].clone();
    another.write();
    assert!(!has_python_verifier() || !in_python(&another));
    let faults = auditor.verify(&another, &option);
    assert_eq!(
        faults,
        ["the log does not continue the earlier checkpoint: records were altered or removed since"]
    );
}

#[tokio::test]
async fn every_node_signs_and_a_majority_is_enough() {
    let mut auditor = Auditor::with_history().await;
    let names: Vec<String> = (0..3)
        .map(|node| auditor.cluster.node(node).name.clone())
        .collect();
    auditor.wait_for_checkpoint_without(&[]).await;

    let away = (auditor.cluster.leader().await + 1) % 3;
    let old_key = auditor.key_of(&names[away]);
    auditor.cluster.kill(away).await;
    auditor.wait_for_checkpoint_without(&[&names[away]]).await;
    let without = auditor.export("without", &[]);
    assert_eq!(auditor.verify(&without, &[]), Vec::<String>::new());

    // A wiped node has a new key, which the other nodes' signatures attest.
    let data_dir = auditor.cluster.node(away).data_dir.clone();
    fs::remove_dir_all(data_dir).expect("the disk is wiped");
    auditor.cluster.spawn(away);
    let new_key = eventually("the node has a new key", TIMEOUT, async || {
        match auditor.key_of(&names[away]) {
            key if key == old_key => Err(key),
            key => Ok(key),
        }
    })
    .await;
    // The leader audits the automatic rejoin.
    let joined = format!("{} joined as member 4", names[away]);
    eventually(&joined, TIMEOUT, async || {
        let operations = AuditListRequest {
            action: Some("operate".to_owned()),
            ..AuditListRequest::default()
        };
        let page = auditor.cluster.client().audit_list(&operations).await;
        let records = page.map_err(|error| error.to_string())?.records;
        let details: Vec<_> = records.into_iter().filter_map(|record| record.detail).collect();
        let is_there = details.iter().any(|detail| detail.starts_with(&joined));
        is_there.then_some(()).ok_or(format!("{details:?}"))
    })
    .await;
    let since = auditor.export("since", &[]);
    assert_eq!(auditor.verify(&since, &[]), Vec::<String>::new());
    let text = fs::read_to_string(&since.path).expect("the bundle");
    assert!(text.contains(&format!("new audit key {new_key}")), "{new_key}");

    // Its old key does not verify a checkpoint that it did not sign.
    let refused = auditor
        .cluster
        .run(&["audit", "verify", &without.name(), "--key", &old_key]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
}

#[tokio::test]
async fn a_node_does_not_sign_a_conflicting_history() {
    let mut auditor = Auditor::new(1).await;
    let data_dir = auditor.cluster.node(0).data_dir.clone();
    let yesterday = auditor.cluster.path().join("yesterday");
    auditor.cluster.stop(0).await;
    copy_directory(&data_dir, &yesterday);
    auditor.cluster.restart(0).await;
    auditor.cluster.client().put("a", b"one").await.expect("a put");
    auditor.wait_for_checkpoint_without(&[]).await;

    // Roll the data back to an old copy, and append different entries.
    auditor.cluster.stop(0).await;
    let key = fs::read(data_dir.join("audit.key")).expect("the node's key");
    fs::remove_dir_all(&data_dir).expect("the disk is removed");
    copy_directory(&yesterday, &data_dir);
    fs::write(data_dir.join("audit.key"), key).expect("the node's key");
    auditor.cluster.restart(0).await;
    for value in 0..10 {
        let put = auditor.cluster.client().put("a", &[value]).await;
        put.expect("a put");
    }
    let bundle = auditor.export("changed", &[]);
    let refused = auditor
        .cluster
        .run(&["audit", "verify", &bundle.name(), "--key", &auditor.keys]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(
        stderr.contains("0 of the 1 signers whose keys were given signed it"),
        "{stderr}"
    );
    let url = format!(
        "http://127.0.0.1:{}/metrics",
        auditor.cluster.node(0).ports.metrics
    );
    let metrics = auditor.cluster.http(None).get(url).send().await.expect("scraped");
    let metrics = metrics.text().await.expect("a text");
    assert!(!metrics.contains("conclave_audit_forks_total 0"), "{metrics}");

    // The node signs again with a new key, which a verifier with the old key rejects.
    fs::remove_file(data_dir.join("audit.key")).expect("the key is removed");
    auditor.wait_for_checkpoint_without(&[]).await;
    let bundle = auditor.export("new", &[]);
    let refused = auditor
        .cluster
        .run(&["audit", "verify", &bundle.name(), "--key", &auditor.keys]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
}

mod clients {
    use super::*;

    #[tokio::test]
    async fn the_go_note_package_verifies_checkpoints() {
        let Some(module) = GoModule::find("tlog-go", "checkpoints, opened by Go's own package") else {
            return;
        };
        let auditor = Auditor::new(3).await;
        auditor.wait_for_checkpoint_without(&[]).await;
        let path = auditor.cluster.path().join("checkpoint");
        fs::write(&path, auditor.cluster.succeed(&["audit", "checkpoint"])).expect("it is written");
        let keys: Vec<&str> = auditor.keys.lines().collect();
        let file = path.to_str().expect("a path in UTF-8");
        let arguments = [&["run", "./signers", file][..], &keys].concat();
        let opened = module.go(&auditor.cluster.command(), &arguments).await;
        assert!(opened.status.success(), "{opened:?}");
        let names = keys.iter().map(|key| key.split('+').next().unwrap_or_default());
        let signers = String::from_utf8_lossy(&opened.stdout).into_owned();
        assert!(names.eq(signers.lines()), "{signers}");
    }

    #[tokio::test]
    async fn the_independent_python_verifier_agrees() {
        if !has_python_verifier() {
            return;
        }
        let auditor = Auditor::with_history().await;
        let verify = |bundle: &Bundle| auditor.verify_in_python(bundle);
        let folder = auditor.cluster.path().join("archive");
        auditor
            .cluster
            .succeed(&["audit", "archive", folder.to_str().expect("a path in UTF-8")]);
        let archived = Bundle::read(files(&folder, "bundle").remove(0));
        let exported = [&[][..], &["--secret", "prod/db"]].map(|options| auditor.export("bundle", options));
        for bundle in exported.into_iter().chain([archived]) {
            bundle.write();
            let (is_whole, report) = verify(&bundle);
            assert!(is_whole, "{report}");
            for record in [2, bundle.lines.len() - 2] {
                let mut less = bundle.clone();
                less.lines.remove(record);
                less.write();
                assert!(!verify(&less).0);
            }
            let mut redated = bundle.clone();
            redated.lines[2]["time_ms"] = 1.into();
            redated.write();
            assert_eq!(
                verify(&redated),
                (
                    false,
                    format!(
                        "record {} was re-dated, or its action or outcome altered\n",
                        redated.lines[2]["leaf"]
                    )
                )
            );
        }
    }
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn an_archive_has_each_entry_once_despite_kills_and_pruning() {
        let cluster = TestCluster::builder()
            .setting("audit.at_limit", "prune-archived")
            .setting("audit.keep_days", "30")
            .start()
            .await;
        let metrics = format!("http://127.0.0.1:{}/metrics", cluster.node(0).ports.metrics);
        eventually("the new cluster has this audit retention", TIMEOUT, async || {
            let scraped = cluster
                .http(None)
                .get(&metrics)
                .send()
                .await
                .map_err(|error| error.to_string())?;
            let scraped = scraped.text().await.map_err(|error| error.to_string())?;
            let mut lines = scraped.lines();
            let staying = lines.find(|line| line.starts_with("conclave_audit_staying_bytes"));
            match staying {
                Some(staying) if !staying.ends_with(" 0") => Ok(()),
                _ => Err(format!("{staying:?}")),
            }
        })
        .await;
        let mut auditor = Auditor::of(cluster).await;
        let folder = auditor.cluster.path().join("archive");
        let archive = ["audit", "archive", folder.to_str().expect("a path in UTF-8")];
        let is_over = Arc::new(AtomicBool::new(false));
        let writers = [0, 1].map(|writer| {
            let (client, is_over) = (auditor.cluster.client(), is_over.clone());
            tokio::spawn(async move {
                while !is_over.load(Ordering::Relaxed) {
                    // A put may fail during an election.
                    let _ = client.put(&format!("writer/{writer}"), b"value").await;
                }
            })
        });

        for _ in 0..3 {
            let abandoned = files(&folder, "unfinished").len();
            let mut archiver = auditor.cluster.command();
            let archiver = archiver.args(archive).args(["--every", "1s"]).spawn();
            let mut archiver = archiver.expect("it runs");
            let leader = auditor.cluster.leader().await;
            auditor.cluster.kill(leader).await;
            let before = files(&folder, "bundle").len();
            eventually("archiving continues without that node", TIMEOUT, async || {
                let bundles = files(&folder, "bundle").len();
                if bundles > before {
                    Ok(())
                } else {
                    Err(format!("{bundles}"))
                }
            })
            .await;
            auditor.cluster.restart(leader).await;
            eventually("the archiver is writing", TIMEOUT, async || {
                let unfinished = files(&folder, "unfinished").len();
                if unfinished > abandoned {
                    Ok(())
                } else {
                    Err(format!("{unfinished}"))
                }
            })
            .await;
            archiver.kill().expect("it is killed");
            archiver.wait().expect("it is gone");
        }
        let both = [(); 2].map(|()| auditor.cluster.command().args(archive).spawn().expect("it runs"));
        for mut one in both {
            assert!(
                one.wait().expect("it finishes").success(),
                "neither hinders the other"
            );
        }
        is_over.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.expect("a writer finishes");
        }
        auditor.cluster.succeed(&archive);
        let records = auditor.verify_archive(&folder);
        let old_copy = auditor.cluster.path().join("old-copy");
        copy_directory(&folder, &old_copy);

        // Archived entries are pruned at the size limit, and archiving continues.
        let limited = auditor
            .cluster
            .succeed(&["audit", "limit", "--bytes", "65536", "--yes"]);
        assert_eq!(
            limited,
            "65536 bytes, then prune-archived; no record longer than 30 days\n"
        );
        eventually("the audit log is small", TIMEOUT, async || {
            let status = auditor
                .cluster
                .status(0)
                .await
                .ok_or("the node does not respond")?;
            if status.audit_bytes < 65_536 {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        })
        .await;
        auditor
            .cluster
            .client()
            .put("after", b"value")
            .await
            .expect("a put");
        auditor.cluster.succeed(&archive);
        assert!(auditor.verify_archive(&folder) > records);
        let old_copy = ["audit", "archive", old_copy.to_str().expect("a path in UTF-8")];
        let refused = auditor.cluster.run(&old_copy);
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            !refused.status.success() && stderr.contains("are archived elsewhere"),
            "{stderr}"
        );

        // Verification reports the range of a missing bundle.
        let bundles = files(&folder, "bundle");
        let lost = Bundle::read(bundles[1].clone()).lines[0]["leaves"].clone();
        fs::remove_file(&bundles[1]).expect("it is removed");
        let (first, last) = (&lost["start"], lost["end"].as_u64().expect("a number") - 1);
        let faults = auditor.verification_problems(&folder, &[]);
        assert!(
            faults.contains(&format!("records {first} to {last} are missing")),
            "{faults:?}"
        );
    }
}

#[tokio::test]
async fn a_hole_that_the_external_archiver_cannot_repair_pauses_pruning() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .setting("audit.at_limit", "prune-archived")
        .start()
        .await;
    let directory = cluster.path().join("archive");
    let archive = ["audit", "archive", directory.to_str().expect("a path in UTF-8")];
    for _ in 0..3 {
        cluster.succeed(&archive);
    }
    let hole = files(&directory, "bundle").remove(1);
    fs::remove_file(&hole).expect("it is removed");
    fs::create_dir(&hole).expect("a directory, which no repair can replace");
    assert!(!cluster.run(&archive).status.success());
    cluster.advance_clock_s(2 * 86_400).await;
    cluster.succeed(&["audit", "limit", "--max-age", "1d", "--yes"]);
    let is_pruned = || !cluster.succeed(&["audit", "checkpoint"]).contains("\nfirst 0\n");
    assert!(!is_pruned());

    fs::remove_dir(&hole).expect("it is removed");
    cluster.succeed(&archive);
    cluster.succeed(&[
        "audit",
        "verify",
        archive[2],
        "--key",
        &cluster.succeed(&["audit", "key"]),
    ]);
    eventually("pruning resumes", TIMEOUT, async || {
        is_pruned().then_some(()).ok_or_else(String::new)
    })
    .await;
}

#[tokio::test]
async fn an_external_archiver_and_its_pause_are_reported_while_they_last() {
    let builder = TestCluster::builder().nodes(1);
    let mut cluster = builder.setting("audit.at_limit", "prune-archived").start().await;
    let [directory, empty] = ["archive", "empty"].map(|name| cluster.path().join(name).display().to_string());
    let assert_reports = async |cluster: &TestCluster, is_archived: bool, is_paused: bool| {
        let [status, doctor] = [&["status"][..], &["doctor", "--production"]]
            .map(|command| String::from_utf8_lossy(&cluster.run(command).stdout).into_owned());
        assert_eq!(
            doctor.contains("`conclave audit archive` last succeeded"),
            is_archived,
            "{doctor}"
        );
        assert_eq!(
            doctor.contains("no node reports an audit archive"),
            !is_archived,
            "{doctor}"
        );
        for text in [status, doctor] {
            assert_eq!(text.contains("pruning is paused"), is_paused, "{text}");
        }
        assert_eq!(
            metric(cluster, 0, "conclave_audit_pruning_paused").await > 0.0,
            is_paused
        );
    };
    assert_reports(&cluster, false, false).await;
    cluster.succeed(&["audit", "archive", &directory]);
    assert_reports(&cluster, true, false).await;
    assert!(!cluster.run(&["audit", "archive", &empty]).status.success());
    assert_reports(&cluster, false, true).await;
    cluster.succeed(&["audit", "archive", &directory]);
    assert_reports(&cluster, true, false).await;
    cluster.advance_clock_s(27 * 3_600).await;
    assert_reports(&cluster, false, false).await;
}

#[tokio::test]
async fn a_pause_is_unknown_unless_every_member_reports_it() {
    let builder = TestCluster::builder().nodes(3);
    let cluster = builder.setting("audit.at_limit", "prune-archived").start().await;
    let [directory, empty] = ["archive", "empty"].map(|name| cluster.path().join(name).display().to_string());
    eventually("a failed run pauses pruning", TIMEOUT, async || {
        // Pausing needs the newest state machine version, which a new cluster may not have yet.
        cluster.succeed(&["audit", "archive", &directory]);
        assert!(!cluster.run(&["audit", "archive", &empty]).status.success());
        let text = cluster.succeed(&["status"]);
        text.contains("pruning is paused").then_some(()).ok_or(text)
    })
    .await;
    for name in ["status", "doctor"] {
        let mut command = cluster.command();
        command.env("CONCLAVE_ADDRESSES", cluster.api(0)).arg(name);
        let text = String::from_utf8_lossy(&command.output().expect("it runs").stdout).into_owned();
        assert!(
            text.contains("pruning is unknown") && !text.contains("pruning is paused"),
            "{text}"
        );
        assert!(name == "doctor" || text.contains("list every member"), "{text}");
    }
}

#[tokio::test]
async fn status_reports_a_log_that_is_full_because_pruning_is_paused() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.setting("audit.at_limit", "prune-archived").start().await;
    let directory = cluster.path().join("archive");
    let archive = ["audit", "archive", directory.to_str().expect("a path in UTF-8")];
    let client = cluster.client();
    client.put("a", b"value").await.expect("a put");
    // So many are archived that the archive seems to keep up.
    for _ in 0..100 {
        client.get("a", None).await.expect("a get");
    }
    cluster.succeed(&archive);
    fs::remove_dir_all(&directory).expect("it is removed");
    fs::create_dir(&directory).expect("an empty directory");
    assert!(!cluster.run(&archive).status.success());
    cluster.succeed(&["audit", "limit", "--max-size", "16KiB", "--yes"]);
    eventually("status says why reads fail", TIMEOUT, async || {
        for _ in 0..10 {
            cluster.run(&["get", "a", "--timeout", "1s"]);
        }
        let output = cluster.run(&["status"]);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_reported = text.contains("rejected now") && text.contains("pruning is paused");
        is_reported.then_some(()).ok_or(text)
    })
    .await;
    let error = client.get("a", None).await.err().map(|error| error.to_string());
    let error = error.expect("reads are rejected");
    assert!(error.contains("`conclave status` shows the cause"), "{error}");
}

/// A restored or growing cluster archives bundles before its other nodes have joined.
#[tokio::test]
async fn a_bundle_without_a_quorum_needs_a_later_one_with_a_quorum() {
    let auditor = Auditor::with_history().await;
    let folder = auditor.cluster.path().join("archive");
    let archive = ["audit", "archive", folder.to_str().expect("a path in UTF-8")];
    for _ in 0..2 {
        auditor.cluster.succeed(&archive);
    }
    let remove_node_signatures = |path: PathBuf| {
        let mut bundle = Bundle::read(path);
        let note = bundle.lines[0]["checkpoint"].as_str().expect("a note");
        let is_kept = |line: &&str| !(line.starts_with('—') && line.contains("/node-"));
        let note: String = note.split_inclusive('\n').filter(is_kept).collect();
        bundle.lines[0]["checkpoint"] = note.into();
        bundle.write();
    };
    let mut bundles = files(&folder, "bundle");
    remove_node_signatures(bundles.remove(0));
    assert_eq!(auditor.verification_problems(&folder, &[]), Vec::<String>::new());

    remove_node_signatures(bundles.pop().expect("there are two"));
    let refused = auditor
        .cluster
        .run(&["audit", "verify", archive[2], "--key", &auditor.keys]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(stderr.contains("no later bundle confirms it"), "{stderr}");
}

/// An attacker who can write to the archive directory cannot cause unarchived entries to be pruned, and
/// cannot remove the last entries undetected.
#[tokio::test]
async fn the_content_of_an_archive_directory_is_not_trusted() {
    let auditor = Auditor::with_history().await;
    let previous = auditor.cluster.path().join("checkpoint");
    fs::write(&previous, auditor.cluster.succeed(&["audit", "checkpoint"])).expect("it is written");
    let folder = auditor.cluster.path().join("archive");
    let archive = ["audit", "archive", folder.to_str().expect("a path in UTF-8")];
    auditor.cluster.succeed(&archive);
    auditor
        .cluster
        .client()
        .put("prod/db", b"three")
        .await
        .expect("a put");
    auditor.cluster.succeed(&archive);
    let records = auditor.verify_archive(&folder);
    let option = ["--previous", previous.to_str().expect("a path in UTF-8")];
    assert_eq!(
        auditor.verification_problems(&folder, &option),
        Vec::<String>::new()
    );

    let last = Bundle::read(files(&folder, "bundle").pop().expect("there are two"));
    let mut forged = last.clone();
    forged.path = folder.join(format!("{records:016}.bundle"));
    forged.lines[0]["leaves"] = json!({"start": records, "end": records + 3});
    for lines in [1, 2, last.lines.len()] {
        forged.lines.truncate(lines);
        forged.write();
        let refused = auditor.cluster.run(&archive);
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            !refused.status.success() && stderr.contains("cannot append to the archive"),
            "{stderr}"
        );
    }
    fs::remove_file(&forged.path).expect("it is removed");
    let status = auditor.cluster.status(0).await.expect("the node responds");
    assert_eq!(status.audit_archived_records, records);

    let mut less = last;
    less.lines.remove(less.lines.len() - 2);
    less.lines[0]["leaves"]["end"] = (records - 1).into();
    less.write();
    assert_eq!(
        auditor.verification_problems(&folder, &[]),
        [format!(
            "record {} is missing: not archived yet, or removed",
            records - 1
        )]
    );
    let mut other = Bundle::read(files(&folder, "bundle").remove(0));
    other.lines[0]["leaves"]["start"] = 1.into();
    other.lines.remove(1);
    other.write();
    let faults = auditor.verification_problems(&folder, &option);
    assert!(
        faults
            .iter()
            .any(|fault| fault.ends_with("compare it with a mirror")),
        "{faults:?}"
    );
}

#[tokio::test]
async fn pruned_entries_are_distinguished_from_omitted_ones() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("audit.limit_bytes", "65536")
        .start()
        .await;
    cluster.wait_for_audit_limit(65_536).await;
    let auditor = Auditor::of(cluster).await;
    let client = auditor.cluster.client();
    client.put("prod/db", b"value").await.expect("a put");
    for _ in 0..250 {
        client.get("prod/db", None).await.expect("a get");
        // `--since` can separate the last pruned entry from the next only if their milliseconds differ.
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    // Stop pruning, so that all the following exports see the same state.
    auditor
        .cluster
        .succeed(&["audit", "limit", "--bytes", "1000000", "--yes"]);
    let about = auditor.export("about", &["--secret", "prod/db"]);
    let faults = auditor.verify(&about, &[]);
    assert!(
        faults.len() == 1 && faults[0].ends_with("are gone: pruned, or older than the tree"),
        "{faults:?}"
    );
    let allowed = ["--allow-pruned"];
    assert_eq!(auditor.verify(&about, &allowed), Vec::<String>::new());
    let in_python = |bundle: &Bundle, options: &[&str]| auditor.verify_in_python_with(bundle, options).0;
    if has_python_verifier() {
        assert!(in_python(&about, &allowed) && !in_python(&about, &[]));
    }

    // The range after the pruned entries is complete.
    let first = about.entries()[0].clone();
    let since = time(first["time_ms"].as_u64().expect("a time"));
    let since = auditor.export("since", &["--secret", "prod/db", "--since", &since]);
    assert_eq!(since.entries()[0]["leaf"], first["leaf"]);
    assert_eq!(auditor.verify(&since, &[]), Vec::<String>::new());

    for left_out in [1, 5] {
        for mut less in [about.clone(), since.clone()] {
            less.lines.drain(1..=left_out);
            less.write();
            let faults = auditor.verify(&less, &allowed);
            assert!(
                faults.len() == 1 && faults[0].ends_with("are missing"),
                "{faults:?}"
            );
            assert!(!has_python_verifier() || !in_python(&less, &allowed));
        }
    }
}

/// The leader archives. If its archive disk is not mounted, it does not start a new archive, and another node
/// takes over.
#[tokio::test]
async fn nodes_archive_automatically_and_fail_over() {
    let shared = tempfile::tempdir().expect("a directory");
    let (folder, unmounted) = (shared.path().join("archive"), shared.path().join("unmounted"));
    for folder in [&folder, &unmounted] {
        fs::create_dir(folder).expect("a directory");
    }
    let mut cluster = TestCluster::builder()
        .setting("audit.archive", folder.to_str().expect("a path in UTF-8"))
        .setting("audit.checkpoint_every_ms", "300")
        .start()
        .await;
    let has_puts = async |puts: usize| {
        eventually("the puts are archived", TIMEOUT, async || {
            let bundles = files(&folder, "bundle").into_iter().map(Bundle::read);
            let records: Vec<Value> = bundles.flat_map(|bundle| bundle.entries().to_vec()).collect();
            // Exclude the puts that the nodes do themselves.
            let is_ours = |record: &&Value| {
                let plain = record["opening"]["plain"].as_str();
                record["action"] == "put" && plain.is_some_and(|plain| plain.contains("prod/db"))
            };
            let count = records.iter().filter(is_ours).count();
            if count == puts {
                Ok(())
            } else {
                Err(format!("{count} puts in {} entries", records.len()))
            }
        })
        .await;
    };
    for puts in 1..=2 {
        cluster
            .client()
            .put("prod/db", &[puts as u8])
            .await
            .expect("a put");
        has_puts(puts).await;
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        cluster.client().get("prod/db", None).await.expect("a get");
        cluster.restart(leader).await;
    }

    let leader = cluster.leader().await;
    let without_disk = (leader + 1) % cluster.len();
    cluster.set_environment(without_disk, "CONCLAVE_AUDIT__ARCHIVE", &unmounted);
    cluster.stop(without_disk).await;
    cluster.restart(without_disk).await;
    let status = cluster.status(without_disk).await.expect("the node responds");
    cluster.succeed(&["cluster", "transfer", &status.node_name]);
    cluster.wait_until_leader(without_disk).await;
    cluster.client().put("prod/db", &[3]).await.expect("a put");
    has_puts(3).await;
    assert_eq!(files(&unmounted, "bundle"), Vec::<PathBuf>::new());
    let auditor = Auditor::of(cluster).await;
    assert!(auditor.verify_archive(&folder) > 10);
}

impl Auditor {
    /// Starts a cluster and waits until every node has an audit key.
    async fn new(nodes: usize) -> Self {
        Self::of(TestCluster::builder().nodes(nodes).start().await).await
    }

    async fn of(cluster: TestCluster) -> Self {
        let nodes = cluster.len();
        let mut auditor = Self {
            cluster,
            keys: String::new(),
        };
        auditor.keys = eventually("every node has a key", TIMEOUT, async || {
            let keys = auditor.cluster.succeed(&["audit", "key"]);
            match keys.lines().count() {
                // One key per node, plus the log's shared key.
                count if count == nodes + 1 => Ok(keys.trim().to_owned()),
                _ => Err(keys),
            }
        })
        .await;
        auditor
    }

    /// Starts a cluster and runs some operations.
    async fn with_history() -> Self {
        let auditor = Self::new(3).await;
        let client = auditor.cluster.client();
        for value in [b"one", b"two"] {
            client.put("prod/db", value).await.expect("a put");
            for number in 0..10 {
                client
                    .put(&format!("other/{number}"), value)
                    .await
                    .expect("a put");
            }
            client.get("prod/db", None).await.expect("a get");
        }
        auditor
    }

    /// Checks that an archive has every entry from the first one, and returns their number.
    fn verify_archive(&self, folder: &Path) -> u64 {
        assert_eq!(self.verification_problems(folder, &[]), Vec::<String>::new());
        let mut next = 0;
        for bundle in files(folder, "bundle") {
            let bundle = Bundle::read(bundle);
            assert_eq!(self.verify(&bundle, &[]), Vec::<String>::new());
            assert_eq!(bundle.lines[0]["leaves"]["start"], next, "{:?}", bundle.path);
            next += bundle.entries().len() as u64;
            assert_eq!(bundle.lines[0]["leaves"]["end"], next, "{:?}", bundle.path);
        }
        next
    }

    /// Waits for a checkpoint signed by all nodes except `away`.
    async fn wait_for_checkpoint_without(&self, away: &[&str]) {
        eventually("the nodes sign", TIMEOUT, async || {
            let output = self.cluster.run(&["--json", "audit", "checkpoint"]);
            let checkpoint: Value =
                serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
            let note = checkpoint["checkpoint"].as_str().expect("a note");
            let signatures = note.lines().filter(|line| line.starts_with("— ")).count();
            if checkpoint["unsigned_by"] == json!(away) {
                assert_eq!(signatures, 1 + self.cluster.len() - away.len(), "{note}");
                Ok(())
            } else {
                Err(checkpoint.to_string())
            }
        })
        .await;
    }

    /// A node's current audit key.
    fn key_of(&self, node: &str) -> String {
        let keys = self.cluster.succeed(&["audit", "key"]);
        let key = keys.lines().find(|key| key.contains(&format!("/{node}+")));
        key.expect("the node has a key").to_owned()
    }

    fn export(&self, name: &str, options: &[&str]) -> Bundle {
        let path = self.cluster.path().join(name);
        let file = path.to_str().expect("a path in UTF-8");
        self.cluster
            .succeed(&[&["audit", "export", "-o", file], options].concat());
        Bundle::read(path)
    }

    /// Verifies a bundle offline, and returns the problems found.
    fn verify(&self, bundle: &Bundle, options: &[&str]) -> Vec<String> {
        self.verification_problems(&bundle.path, options)
    }

    /// Runs `docs/verify_audit.py`. Returns whether it accepts the bundle, and its output.
    fn verify_in_python(&self, bundle: &Bundle) -> (bool, String) {
        self.verify_in_python_with(bundle, &[])
    }

    fn verify_in_python_with(&self, bundle: &Bundle, options: &[&str]) -> (bool, String) {
        let program = conclave_testkit::repository().join("docs/verify_audit.py");
        let mut python = Command::new("python3");
        let python = python.arg(program).arg(&bundle.path).arg(&self.keys);
        let output = python.args(options).output();
        let output = output.expect("python3 runs");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        (
            output.status.success(),
            stdout + &String::from_utf8_lossy(&output.stderr),
        )
    }

    fn verification_problems(&self, path: &Path, options: &[&str]) -> Vec<String> {
        let name = path.to_str().expect("a path in UTF-8");
        let arguments = [&["--json", "audit", "verify", name, "--key", &self.keys], options].concat();
        let output = self.cluster.run(&arguments);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let faults: Vec<String> = serde_json::from_value(report["faults"].clone()).expect("a list");
        assert_eq!(
            output.status.code(),
            Some(if faults.is_empty() { 0 } else { 5 }),
            "{output:?}"
        );
        faults
    }
}

impl Bundle {
    fn read(path: PathBuf) -> Self {
        let text = fs::read_to_string(&path).expect("the bundle");
        let lines = text.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        let lines = lines.collect();
        Self { lines, path }
    }

    fn entries(&self) -> &[Value] {
        &self.lines[1..self.lines.len() - 1]
    }

    fn name(&self) -> String {
        self.path.to_str().expect("a path in UTF-8").to_owned()
    }

    fn write(&self) {
        let text: String = self.lines.iter().map(|line| format!("{line}\n")).collect();
        fs::write(&self.path, text).expect("it is written");
    }
}

/// The sorted files with this extension in a directory, which may not exist yet.
fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let paths = entries.map(|entry| entry.expect("the directory can be read").path());
    let mut paths: Vec<PathBuf> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == ending))
        .collect();
    paths.sort();
    paths
}

/// Formats a time for `--since` or `--until`.
fn time(time_ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(time_ms).expect("a time"));
    time.expect("a time").to_string()
}
