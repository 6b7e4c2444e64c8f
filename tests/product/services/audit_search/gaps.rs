//! A result has each matching request, or names the gap that hides it: in searches, reports, exports and both verifiers.

use super::{SearchResult, all_pages, reads, request};
use conclave_proto::{
    audit_gap::GapKind,
    messages::{AuditCheckpointRequest, AuditExportRequest},
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, prerequisites::has_python_verifier, repository, vault::Vault,
};
use conclave_types::time::saturating_timestamp;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{fs, process::Command, time::Duration};

/// The number of denials that get an entry each, and the number of names in an aggregated entry.
const INDIVIDUAL_DENIALS: usize = 10;
const AGGREGATED_NAMES: usize = 32;

/// Starts a node, and waits for the state machine version that records names and former paths.
pub(super) async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let newest = cluster.newest_state_machine_version(0).await;
    eventually("the state machine version is raised", TIMEOUT, async || {
        let version = cluster.status(0).await.map(|status| status.rules_version);
        (version == Some(newest))
            .then_some(())
            .ok_or(format!("{version:?}"))
    })
    .await;
    let root = Vault::root(&cluster);
    (cluster, root)
}

async fn search(cluster: &TestCluster, selection: Value) -> SearchResult {
    all_pages(cluster, request(selection)).await.expect("a search")
}

pub(super) fn file(cluster: &TestCluster, name: &str) -> String {
    cluster.path().join(name).display().to_string()
}

/// Runs a command that must succeed. Returns its standard output and error.
#[track_caller]
fn printed(cluster: &TestCluster, arguments: &[&str]) -> String {
    let output = cluster.run(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
}

pub(crate) fn back_up(cluster: &TestCluster) -> String {
    let backup = file(cluster, "backup");
    let _ = fs::remove_file(&backup);
    cluster.succeed(&["backup", &backup]);
    backup
}

/// Replaces the only node's data with a backup.
pub(crate) async fn restore(cluster: &mut TestCluster, backup: &str) {
    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["restore", backup, "--config", &config, "--keep-credentials"]);
    cluster.restart(0).await;
}

/// What the export and both verifiers say about one bundle.
struct Verdicts {
    export: String,
    text: String,
    json: Value,
    /// `None` without Python's `cryptography` package.
    python: Option<String>,
}

impl Verdicts {
    fn of(cluster: &TestCluster, filters: &[&str]) -> Self {
        let bundle = file(cluster, "bundle");
        let _ = fs::remove_file(&bundle);
        let export = printed(cluster, &[&["audit", "export", "-o", &bundle], filters].concat());
        Self::of_last_bundle(cluster, export)
    }

    fn of_last_bundle(cluster: &TestCluster, export: String) -> Self {
        let bundle = file(cluster, "bundle");
        let keys = cluster.succeed(&["audit", "key"]);
        let verify = ["audit", "verify", &bundle, "--key", &keys];
        let json = cluster.succeed(&[&["--json"], &verify[..]].concat());
        let python = has_python_verifier().then(|| {
            let mut python = Command::new("python3");
            python.arg(repository().join("docs/verify_audit.py"));
            let output = python.args([&bundle, &keys]).output().expect("python3 runs");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).expect("text")
        });
        Self {
            export,
            text: cluster.succeed(&verify),
            json: serde_json::from_str(&json).expect("JSON"),
            python,
        }
    }

    /// Checks that all of them mention `gap` and that none claims completeness, or the opposite.
    #[track_caller]
    fn assert_gap(&self, gap: &str, has_gap: bool) {
        let export = &self.export;
        assert_eq!(export.to_lowercase().contains(gap), has_gap, "{export}");
        self.assert_verifiers_gap(gap, has_gap);
    }

    /// Like [`Self::assert_gap`], for a bundle that the CLI did not write.
    #[track_caller]
    fn assert_verifiers_gap(&self, gap: &str, has_gap: bool) {
        for text in [&self.text].into_iter().chain(&self.python) {
            assert_eq!(text.to_lowercase().contains(gap), has_gap, "{text}");
        }
        assert_eq!(self.text.contains("all records"), !has_gap, "{}", self.text);
        assert_eq!(self.json["complete"], !has_gap, "{}", self.json);
        assert_eq!(self.json["gaps"] != json!([]), has_gap, "{}", self.json);
        if let Some(python) = &self.python {
            assert_eq!(python.contains("all there"), !has_gap, "{python}");
        }
    }
}

#[tokio::test]
async fn after_a_correction_entries_are_dated_right_and_misdated_ones_are_found_or_a_gap() {
    const DAY_MS: u64 = 86_400_000;
    let mut cluster = TestCluster::builder().nodes(1).with_faults().start().await;
    let log_put = async |cluster: &TestCluster, name: &str| {
        cluster.client().put(name, b"x").await.expect("a put");
        let puts = search(cluster, json!({"secret": name, "actions": ["put"]})).await;
        puts.entries[0].entry.time_ms
    };
    let before_ms = log_put(&cluster, "before").await;
    cluster.stop(0).await;
    cluster.set_clock_offset_ms(0, DAY_MS as i64);
    cluster.restart(0).await;
    let wrong_ms = log_put(&cluster, "misdated").await;
    cluster.stop(0).await;
    cluster.set_clock_offset_ms(0, 0);
    cluster.restart(0).await;
    cluster.succeed(&["cluster", "correct-time", "--yes"]);
    let after_ms = log_put(&cluster, "after").await;
    assert!(before_ms < after_ms && after_ms + DAY_MS / 2 < wrong_ms);

    let (real_ms, all) = (
        wrong_ms - DAY_MS,
        ["secret/before", "secret/misdated", "secret/after"],
    );
    for (since_ms, until_ms, paths, has_gap) in [
        (before_ms, before_ms + 1, &all[..1], false),
        (before_ms, after_ms + 1, &all[..], false),
        (after_ms, after_ms + 1, &all[2..], false),
        (real_ms, real_ms + 1, &all[..0], true),
        (wrong_ms, wrong_ms + 1, &all[..0], true),
    ] {
        let selection =
            json!({"mount": "secret", "actions": ["put"], "since_ms": since_ms, "until_ms": until_ms});
        let result = search(&cluster, selection).await;
        assert_eq!(
            (&result.paths()[..], result.has_gap(GapKind::Misdated)),
            (paths, has_gap),
            "{result:?}"
        );
    }
    for (since_ms, has_gap) in [
        (after_ms, false),
        (after_ms + DAY_MS / 2, true),
        (after_ms + 2 * DAY_MS, false),
    ] {
        let result = search(&cluster, json!({"actions": ["put"], "since_ms": since_ms})).await;
        assert_eq!(result.has_gap(GapKind::Misdated), has_gap, "{result:?}");
    }
    for (since_ms, has_gap) in [(real_ms + 5, true), (after_ms, false)] {
        let since = saturating_timestamp(since_ms).to_string();
        Verdicts::of(&cluster, &["--since", &since]).assert_gap("time was wrong", has_gap);
        let entries = cluster.succeed(&["audit", "show", &file(&cluster, "bundle"), "--json"]);
        assert!(entries.contains(&after_ms.to_string()), "{entries}");
        assert_eq!(entries.contains("secret/misdated"), has_gap, "{entries}");
    }
    let [since, until, future] = [after_ms, after_ms + 1, after_ms + DAY_MS / 2]
        .map(|time_ms| saturating_timestamp(time_ms).to_string());
    let text = printed(&cluster, &["history", "--since", &future]);
    assert!(text.contains("time was wrong"), "{text}");
    for secrets in [&[][..], &["--secret", "a*"]] {
        let verdicts = Verdicts::of(
            &cluster,
            &[&["--since", &since, "--until", &until], secrets].concat(),
        );
        assert_eq!(verdicts.json["since_ms"], after_ms, "{}", verdicts.json);
        assert_period_suits_release_0_4(&file(&cluster, "bundle"));
    }
    // Such a bundle begins early, among the misdated entries.
    export_like_release_0_4(&cluster, after_ms, None).await;
    Verdicts::of_last_bundle(&cluster, String::new()).assert_verifiers_gap("time was wrong", true);
}

/// That release compares the header's period with raw times, and allows one entry on each side. The bundle must have a put.
fn assert_period_suits_release_0_4(path: &str) {
    let bundle = fs::read_to_string(path).expect("a bundle");
    let lines: Vec<Value> = bundle
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let [since_ms, until_ms] =
        ["since_ms", "until_ms"].map(|bound| lines[0][bound].as_u64().expect("a bound"));
    let times = || lines.iter().filter_map(|line| line["time_ms"].as_u64());
    assert!(
        times().filter(|time_ms| *time_ms < since_ms).count() <= 1,
        "{bundle}"
    );
    assert!(
        times().filter(|time_ms| *time_ms >= until_ms).count() <= 1,
        "{bundle}"
    );
    assert!(
        lines
            .iter()
            .any(|line| line["action"] == "put" && line["time_ms"] == since_ms),
        "{bundle}"
    );
}

#[tokio::test]
async fn the_gap_of_a_restore_in_history_begins_at_the_backup() {
    let (mut cluster, root) = start().await;
    root.put("db", json!({"password": "x"})).await;
    root.get("secret/data/db").await.expect(200);
    let read_ms = reads(&cluster, json!({"secret": "db"})).await.entries[0]
        .entry
        .time_ms;
    let backup = back_up(&cluster);
    restore(&mut cluster, &backup).await;

    let until = saturating_timestamp(read_ms).to_string();
    for (command, has_gap) in [
        (&["history", "--until", &until][..], false),
        (&["history"][..], true),
    ] {
        let text = printed(&cluster, command);
        assert_eq!(text.contains("cluster was restored"), has_gap, "{text}");
    }
}

#[tokio::test]
async fn a_restore_while_the_time_is_ahead_is_a_gap_of_the_real_period_that_it_lost() {
    let (mut cluster, _) = start().await;
    cluster.client().put("before", b"x").await.expect("a put");
    cluster.advance_clock_s(86_400).await;
    cluster.set_clock_back_s(86_400).await;
    cluster.client().put("misdated", b"x").await.expect("a put");
    let backup = back_up(&cluster);
    let since = Timestamp::now().to_string();
    cluster.client().put("lost", b"x").await.expect("a put");
    let until = (Timestamp::now() + Duration::from_millis(1)).to_string();
    restore(&mut cluster, &backup).await;

    let period = ["--since", &since, "--until", &until];
    for command in [&["audit", "list"][..], &["history"]] {
        let text = printed(&cluster, &[command, &period].concat());
        assert!(
            text.contains("cluster was restored") && text.contains("time is ahead"),
            "{text}"
        );
    }
    let verdicts = Verdicts::of(&cluster, &period);
    for gap in ["time is ahead", "cluster was restored"] {
        assert!(verdicts.export.contains(gap), "{}", verdicts.export);
    }
    verdicts.assert_verifiers_gap("restored", true);
    cluster.succeed(&["cluster", "correct-time", "--yes"]);

    for command in [&["audit", "list"][..], &["history"]] {
        let text = printed(&cluster, &[command, &period].concat());
        assert!(text.contains("cluster was restored"), "{text}");
    }
    Verdicts::of(&cluster, &period).assert_gap("restored", true);
    let later_ms = Timestamp::now().as_millisecond() + 60_000;
    assert!(
        !search(&cluster, json!({"since_ms": later_ms}))
            .await
            .has_gap(GapKind::Restore)
    );
}

#[tokio::test]
async fn a_smaller_jump_before_a_large_one_is_a_gap_too() {
    let (mut cluster, _) = start().await;
    cluster.advance_clock_s(3_600).await;
    let since_ms = Timestamp::now().as_millisecond();
    cluster.client().put("misdated", b"x").await.expect("a put");
    let period = json!({"since_ms": since_ms, "until_ms": Timestamp::now().as_millisecond() + 1});
    cluster.advance_clock_s(86_400).await;
    cluster.set_clock_back_s(90_000).await;
    let uncorrected = search(&cluster, period.clone()).await;
    cluster.succeed(&["cluster", "correct-time", "--yes"]);
    for result in [uncorrected, search(&cluster, period).await] {
        let has_gap = result.coverage.gaps.iter().any(|gap| {
            gap.kind == GapKind::Misdated
                && gap.since_ms.is_none()
                && gap.text.contains("the start of the log")
        });
        assert!(has_gap, "{result:?}");
    }
}

#[tokio::test]
async fn before_a_correction_an_export_has_the_entries_that_are_dated_after_its_period() {
    let (mut cluster, _) = start().await;
    cluster.client().put("before", b"x").await.expect("a put");
    cluster.advance_clock_s(86_400).await;
    cluster.set_clock_back_s(86_400).await;
    let now_ms = || Timestamp::now().as_millisecond().unsigned_abs();
    let since_ms = now_ms();
    cluster.client().put("misdated", b"x").await.expect("a put");
    let until_ms = now_ms() + 1;
    let [since, until] = [since_ms, until_ms].map(|time_ms| saturating_timestamp(time_ms).to_string());
    let (period, path) = (["--since", &since, "--until", &until], file(&cluster, "bundle"));

    for filter in [&[][..], &["--secret", "mis*"], &["--api", "setec"]] {
        let _ = fs::remove_file(&path);
        let text = printed(
            &cluster,
            &[&["audit", "export", "-o", &path][..], &period, filter].concat(),
        );
        assert!(
            text.contains("continues past --until") && !text.contains("leave out"),
            "{text}"
        );
        let bundle = fs::read_to_string(&path).expect("a bundle");
        let lines: Vec<Value> = bundle
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect();
        assert!(
            lines[0]["since_ms"] == since_ms && lines[0]["until_ms"].is_null(),
            "{bundle}"
        );
        let is_late_put = |line: &Value| line["action"] == "put" && line["time_ms"].as_u64() > Some(until_ms);
        assert!(lines.iter().any(is_late_put), "{bundle}");
    }
    for period in [&period[..], &period[..2]] {
        let verdicts = Verdicts::of(&cluster, period);
        verdicts.assert_gap("checkpoint is dated in the future", true);
        let text = &verdicts.export;
        let (_, covers) = text.split_once("Z to ").expect("a period");
        let (end, _) = covers.split_once(',').expect("an end");
        assert!(
            end.parse::<Timestamp>().expect("a time") <= Timestamp::now(),
            "{text}"
        );
        assert!(text.contains("time is ahead"), "{text}");
    }
    export_like_release_0_4(&cluster, since_ms, Some(until_ms)).await;
    Verdicts::of_last_bundle(&cluster, String::new()).assert_verifiers_gap("dated in the future", true);

    let text = Verdicts::of(&cluster, &["--until", "1h"]).export;
    assert!(!text.contains("continues past"), "{text}");
}

#[tokio::test]
async fn an_error_that_is_too_small_for_an_alert_is_a_gap_until_it_is_corrected() {
    let (mut cluster, _) = start().await;
    cluster.advance_clock_s(30).await;
    let since_ms = Timestamp::now().as_millisecond();
    cluster.client().put("misdated", b"x").await.expect("a put");
    let period = json!({"since_ms": since_ms, "until_ms": Timestamp::now().as_millisecond() + 1});
    cluster.set_clock_back_s(30).await;
    let is_uncorrected = async || {
        let gaps = search(&cluster, period.clone()).await.coverage.gaps;
        gaps.iter().any(|gap| gap.text.contains("time is ahead"))
    };
    eventually("the error is a gap", TIMEOUT, async || {
        is_uncorrected().await.then_some(()).ok_or_else(String::new)
    })
    .await;
    cluster.succeed(&["cluster", "correct-time", "--yes"]);
    assert!(!is_uncorrected().await);
}

/// That release knows no corrections, and requires one entry whose raw time is before the start.
async fn export_like_release_0_4(cluster: &TestCluster, since_ms: u64, until_ms: Option<u64>) {
    let client = cluster.client();
    let checkpoint = client
        .audit_checkpoint(&AuditCheckpointRequest::default())
        .await
        .expect("a checkpoint");
    let request = AuditExportRequest {
        size: checkpoint.size,
        since_ms: Some(since_ms),
        until_ms,
        ..AuditExportRequest::default()
    };
    let records = client.audit_export(&request).await.expect("a page").records;
    assert!(records[0].time_ms < since_ms && since_ms <= records[1].time_ms);
    let mut header =
        json!({"conclave_audit_bundle": 1, "checkpoint": checkpoint.checkpoint, "since_ms": since_ms});
    if let Some(until_ms) = until_ms {
        header["until_ms"] = until_ms.into();
    }
    let lines: Vec<String> = records.iter().map(|record| json!(record).to_string()).collect();
    let bundle = format!(
        "{header}\n{}\n{}\n",
        lines.join("\n"),
        json!({"records": records.len()})
    );
    fs::write(file(cluster, "bundle"), bundle).expect("it is written");
}

#[tokio::test]
async fn a_restore_and_a_recovery_are_gaps_of_the_period_that_they_lost() {
    let (mut cluster, root) = start().await;
    root.put("db", json!({"password": "x"})).await;
    let (token, accessor) = root.create_token(json!({"policies": ["root"]})).await;
    let backup = back_up(&cluster);
    token.get("secret/data/db").await.expect(200);
    let before = reads(&cluster, json!({"secret": "db"})).await;
    assert!(!before.coverage.has_gaps(), "{before:?}");
    let read_ms = before.entries[0].entry.time_ms;
    let reads_of_db = ["--secret", "db", "--action", "get", "--outcome", "done"];
    Verdicts::of(&cluster, &reads_of_db).assert_gap("restored", false);

    restore(&mut cluster, &backup).await;
    let after = reads(&cluster, json!({"secret": "db"})).await;
    let [gap] = &after.coverage.gaps[..] else {
        panic!("{after:?}")
    };
    assert!(
        after.entries.is_empty() && gap.kind == GapKind::Restore,
        "{after:?}"
    );
    assert!(
        gap.since_ms.is_some() && gap.overlaps(Some(read_ms), Some(read_ms + 1)),
        "{gap:?}"
    );
    after.assert_notice(&gap.text);
    for period in [
        json!({"until_ms": gap.since_ms}),
        json!({"since_ms": gap.until_ms.map(|until_ms| until_ms + 1)}),
    ] {
        assert_eq!(search(&cluster, period).await.coverage.gaps, []);
    }
    for command in [&["audit", "list"][..], &["report", "exposure", &accessor]] {
        let text = printed(&cluster, command);
        assert!(
            text.contains("WARNING: INCOMPLETE. The cluster was restored"),
            "{text}"
        );
        assert_eq!(text.matches("cluster was restored").count(), 1, "{text}");
    }
    Verdicts::of(&cluster, &reads_of_db).assert_gap("restored", true);
    Verdicts::of(&cluster, &[]).assert_gap("restored", true);
    let text = printed(&cluster, &["audit", "show", &file(&cluster, "bundle")]);
    assert!(text.contains("The cluster was restored or recovered"), "{text}");

    // The entry before this period is from after the restore, which proves that the period is not affected.
    let mut newest = search(&cluster, json!({})).await.entries;
    let since_ms = newest.pop().expect("an entry").entry.time_ms;
    let since = saturating_timestamp(since_ms).to_string();
    Verdicts::of(&cluster, &["--since", &since]).assert_gap("restored", false);

    cluster.kill(0).await;
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["cluster", "recover", "--config", &config, "--yes"]);
    cluster.restart(0).await;
    eventually("the recovery is logged", TIMEOUT, async || {
        let gaps = search(&cluster, json!({})).await.coverage.gaps;
        let kinds: Vec<GapKind> = gaps.iter().map(|gap| gap.kind).collect();
        (kinds == [GapKind::Restore, GapKind::Recovery])
            .then_some(())
            .ok_or(format!("{gaps:?}"))
    })
    .await;
}

#[tokio::test]
async fn aggregated_denials_are_found_by_name_or_are_a_gap() {
    let (cluster, root) = start().await;
    root.put("p/14", json!({"password": "x"})).await;
    let (few, few_accessor) = root.create_token(json!({"policies": ["default"]})).await;
    let (many, many_accessor) = root.create_token(json!({"policies": ["default"]})).await;
    let unnamed = INDIVIDUAL_DENIALS + AGGREGATED_NAMES;
    for (token, prefix, count) in [(&few, "p", 16), (&many, "q", unnamed + 1)] {
        for number in 0..count {
            token
                .get(&format!("secret/data/{prefix}/{number}"))
                .await
                .expect(403);
        }
    }
    let of_few = json!({"secret": "p/14", "outcome": "denied", "identity": few_accessor});
    let written = eventually("the aggregated entries are written", TIMEOUT, async || {
        let result = search(&cluster, of_few.clone()).await;
        assert!(
            !result.entries.is_empty() || result.has_gap(GapKind::Aggregated),
            "{result:?}"
        );
        match result.coverage.has_gaps() {
            true => Err(format!("{result:?}")),
            false => Ok(result),
        }
    })
    .await;
    let paths: Vec<String> = (10..16).map(|number| format!("secret/p/{number}")).collect();
    assert_eq!(
        (&written.entries[0].paths, written.entries[0].entry.attempts),
        (&paths, 6)
    );
    for (mut selection, entries) in [
        (json!({"secret": "p/1*"}), 2),
        (json!({"mount": "secret"}), INDIVIDUAL_DENIALS + 1),
        (json!({"secret": "p/16"}), 0),
    ] {
        selection["identity"] = few_accessor.as_str().into();
        let result = reads(&cluster, selection).await;
        assert_eq!(
            (result.entries.len(), result.coverage.has_gaps()),
            (entries, false),
            "{result:?}"
        );
    }
    let mut before_the_entry = of_few.clone();
    before_the_entry["until_ms"] = written.entries[0].entry.time_ms.into();
    let result = search(&cluster, before_the_entry).await;
    assert!(
        result.entries.is_empty() && result.has_gap(GapKind::Aggregated),
        "{result:?}"
    );
    let table = cluster.succeed(&["audit", "list", "--secret", "p/14", "--outcome", "denied"]);
    assert!(table.contains("several: secret/p/10, "), "{table}");

    let mut beyond_the_limit = json!({"secret": format!("q/{unnamed}"), "identity": many_accessor});
    let result = search(&cluster, beyond_the_limit.clone()).await;
    assert!(
        result.entries.is_empty() && result.has_gap(GapKind::Aggregated),
        "{result:?}"
    );
    beyond_the_limit["outcome"] = "done".into();
    assert_eq!(search(&cluster, beyond_the_limit).await.coverage.gaps, []);

    Verdicts::of(&cluster, &["--secret", "p/14", "--outcome", "denied"]).assert_gap("aggregated", true);
    Verdicts::of(&cluster, &["--secret", "p/14", "--outcome", "done"]).assert_gap("aggregated", false);
    Verdicts::of(&cluster, &["--outcome", "denied"]).assert_gap("aggregated", false);
    let text = cluster.succeed(&["audit", "show", &file(&cluster, "bundle")]);
    assert!(text.contains("secret/p/14"), "{text}");
}

#[tokio::test]
async fn a_mount_is_found_by_every_former_path() {
    let (cluster, root) = start().await;
    let kv = json!({"type": "kv"});
    root.post("sys/mounts/team", kv.clone()).await.expect(204);
    root.post("team/db", json!({"a": "1"})).await.expect(204);
    root.get("team/db").await.expect(200);
    let remount = async |from: &str, to: &str| {
        root.post("sys/remount", json!({"from": from, "to": to}))
            .await
            .expect(200);
    };
    remount("team", "m0").await;
    remount("m0", "m1").await;
    root.post("sys/mounts/team", kv).await.expect(204);
    for mount in ["team", "te*", "m0", "m1"] {
        let result = reads(&cluster, json!({"mount": mount, "secret": "db"})).await;
        assert_eq!(
            (result.paths(), result.coverage.has_gaps()),
            (vec!["m1/db"], false),
            "{mount}"
        );
    }
    let verdicts = Verdicts::of(
        &cluster,
        &["--mount", "team", "--secret", "db", "--action", "get"],
    );
    assert_eq!(verdicts.json["records"], 1, "{}", verdicts.text);
    root.delete("sys/mounts/m1").await.expect(204);
    assert_eq!(reads(&cluster, json!({"mount": "team"})).await.paths(), ["m1/db"]);

    // A mount retains 33 former paths.
    root.post("sys/mounts/n0", json!({"type": "kv"}))
        .await
        .expect(204);
    for number in 0..34 {
        remount(&format!("n{number}"), &format!("n{}", number + 1)).await;
    }
    assert!(
        reads(&cluster, json!({"mount": "team"}))
            .await
            .has_gap(GapKind::MovedMount)
    );
    assert_eq!(reads(&cluster, json!({"mount": "n1"})).await.coverage.gaps, []);
}

#[tokio::test]
async fn a_search_by_identity_names_child_tokens_and_failed_logins() {
    let (cluster, root) = start().await;
    let (parent, accessor) = root.create_token(json!({"policies": ["root"]})).await;
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    let kinds = async |identity: &str| -> Vec<GapKind> {
        let gaps = search(&cluster, json!({"identity": identity}))
            .await
            .coverage
            .gaps;
        gaps.iter().map(|gap| gap.kind).collect()
    };
    assert_eq!(
        (kinds(&accessor).await, kinds("user:bob").await),
        (vec![], vec![])
    );

    let (_, child) = parent.create_token(json!({})).await;
    let guess = json!({"password": "guess"});
    root.with("")
        .post("auth/userpass/login/Bob", guess)
        .await
        .expect(400);
    assert_eq!(kinds(&accessor).await, [GapKind::CredentialNotFollowed]);
    assert_eq!(kinds("user:bob").await, [GapKind::Unattributed]);
    assert_eq!((kinds(&child).await, kinds("user:ada").await), (vec![], vec![]));
    assert_eq!(
        reads(&cluster, json!({"identity": "user:bob"}))
            .await
            .coverage
            .gaps,
        []
    );
}

#[tokio::test]
async fn a_token_that_is_used_as_a_name_is_not_shown() {
    let (cluster, root) = start().await;
    let (leaked, _) = root.create_token(json!({"policies": ["default"]})).await;
    let token = leaked.token();
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    let path = format!("secret/data/{token}");
    root.get(&path).await.expect(404);
    leaked.get(&path).await.expect(403);
    assert_eq!(cluster.run(&["get", token]).status.code(), Some(3));
    let login = format!("auth/userpass/login/{token}");
    root.with("")
        .post(&login, json!({"password": "x"}))
        .await
        .expect(400);

    let bundle = file(&cluster, "bundle");
    cluster.succeed(&["audit", "export", "-o", &bundle]);
    let until = saturating_timestamp(search(&cluster, json!({})).await.coverage.until_ms).to_string();
    let follow = ["audit", "follow", "--after", "0", "--until", &until];
    for command in [
        &["audit", "list", "--json"][..],
        &["audit", "list", "--format", "csv"],
        &["audit", "show", &bundle, "--json"],
        &[&follow[..], &["--json"]].concat(),
        &[&follow[..], &["--format", "vault"]].concat(),
    ] {
        let text = cluster.succeed(command).to_lowercase();
        assert!(
            text.contains("[redacted]") && !text.contains(&token.to_lowercase()),
            "{command:?}: {text}"
        );
    }
    assert_eq!(
        reads(&cluster, json!({"secret": token})).await.paths(),
        ["secret/[redacted]"; 3]
    );
}

#[tokio::test]
async fn a_token_that_is_a_secrets_name_is_not_in_reports() {
    let (cluster, root) = start().await;
    let (leaked, _) = root.create_token(json!({"policies": ["default"]})).await;
    let (writer, accessor) = root.create_token(json!({"policies": ["root"]})).await;
    let name = format!("app/{}", leaked.token());
    writer.put(&name, json!({"password": "x"})).await;
    writer.get(&format!("secret/data/{name}")).await.expect(200);
    let expiring = json!({"delete_version_after": "1h"});
    writer
        .post(&format!("secret/metadata/{name}"), expiring)
        .await
        .expect(204);
    writer.put(&name, json!({"password": "y"})).await;
    for report in [
        &["exposure", &accessor][..],
        &["consumers", "app/*"],
        &["access", "app/*"],
        &["stale"],
    ] {
        let text = printed(&cluster, &[&["--json", "report"], report].concat());
        assert!(
            text.contains("secret/app/[redacted]") && !text.contains(leaked.token()),
            "{report:?}: {text}"
        );
    }
}
