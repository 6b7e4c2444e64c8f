//! `conclave import vault --undelete`, which copies the values of deleted versions. They end up deleted on
//! the source again, even if the import is killed while one is undeleted.

use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    programs::{outcome, stdout_text},
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    future::pending,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::{Arc, Mutex, MutexGuard},
};

const RESTORE_COMMAND: &str = "vault write secret/undelete/a versions=1";

#[tokio::test]
async fn deleted_versions_are_imported_as_deleted_and_can_be_undeleted() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (here, there) = (Vault::root(&cluster), MockVault::start().await);
    let notes = cluster.path().join("undeleted");
    let undelete = ["--undelete", notes.to_str().expect("a path in UTF-8")];
    let import = async |more: &[&str]| -> Output {
        let output = there.import(&cluster, more).output().await;
        output.expect("it runs")
    };

    // A token that cannot delete a version again undeletes nothing.
    there.state().may_delete = false;
    let refused = import(&undelete).await;
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    assert!(outcome(&refused, "a").to_string().contains("delete it again"));
    assert!(there.state().undeleted.is_empty());
    there.state().may_delete = true;

    there.kill_import_while_undeleted(&cluster, &undelete).await;

    let moved = import(&undelete).await;
    assert!(moved.status.success(), "{moved:?}");
    assert!(
        stdout_text(&moved).contains("has now been deleted again"),
        "{moved:?}"
    );
    assert_eq!(
        outcome(&moved, "a"),
        json!({"name": "a", "versions": [1, 2, 3], "outcome": "copied"})
    );
    assert_eq!(there.state().open, None);
    assert_eq!(fs::read_dir(&notes).expect("a directory").count(), 0);
    here.get("secret/data/a?version=2").await.expect(200);
    here.get("secret/data/a").await.expect(404);
    let metadata = here.get("secret/metadata/a").await.expect(200).json()["data"].clone();
    assert_eq!(metadata["current_version"], 3);
    for deleted in ["1", "3"] {
        let version = &metadata["versions"][deleted];
        assert!(
            version["destroyed"] == false && version["deletion_time"] != "",
            "{metadata}"
        );
    }

    // Versions that were already copied are not read again.
    let undeleted = there.state().undeleted.clone();
    let again = import(&undelete).await;
    assert_eq!(outcome(&again, "a")["outcome"], "alike");
    assert_eq!(there.state().undeleted, undeleted);
    here.post("secret/undelete/a", json!({"versions": [1, 3]}))
        .await
        .expect(204);
    for version in [1, 3] {
        let response = here
            .get(&format!("secret/data/a?version={version}"))
            .await
            .expect(200);
        assert_eq!(response.json()["data"]["data"], json!({"n": version}));
    }

    // Without the option only the version numbers are copied. The report says so, also in a dry run.
    for more in [&["--to", "other", "--dry-run"][..], &["--to", "other"]] {
        let without = import(more).await;
        assert!(without.status.success(), "{without:?}");
        assert_eq!(outcome(&without, "a")["only_numbers"], json!([1, 3]));
        assert!(stdout_text(&without).contains("--undelete"), "{without:?}");
    }
    assert_eq!(there.state().undeleted, undeleted);
}

#[tokio::test]
async fn a_killed_import_exposes_no_deleted_version_without_its_journal() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (conclave, mut source) = (Vault::root(&cluster), MockVault::start().await);
    // The importer has the documented permissions, and is no administrator.
    let rules = ["data", "metadata", "delete", "undelete", "destroy"]
        .map(|route| format!(r#"path "secret/{route}/a" {{ capabilities = ["create", "update"] }}"#));
    conclave.write_policy("importer", &rules.join("\n")).await;
    let (importer, _) = conclave.create_token(json!({"policies": ["importer"]})).await;
    source.conclave_token = Some(importer.token().to_owned());
    let [lost, new] = ["lost", "new"].map(|name| cluster.path().join(name).display().to_string());
    source
        .kill_import_while_undeleted(&cluster, &["--undelete", &lost])
        .await;

    for more in [&[][..], &["--dry-run"]] {
        let output = source.import(&cluster, more).output().await.expect("it runs");
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        let reason = outcome(&output, "a")["reason"].to_string();
        assert!(reason.contains("--undelete DIR"), "{output:?}");
    }
    let plan = source.succeed(&cluster, &["--undelete", &new, "--dry-run"]).await;
    assert!(plan.contains("would be deleted there again"), "{plan}");
    assert_eq!(source.state().open, Some(1));
    conclave.get("secret/data/a?version=1").await.expect(404);

    // Any directory finishes the clean-up.
    let report = source.succeed(&cluster, &["--undelete", &new]).await;
    assert!(report.contains(RESTORE_COMMAND), "{report}");
    assert_eq!(source.state().open, None);
    conclave.get("secret/data/a?version=1").await.expect(404);
    conclave.get("secret/data/a?version=2").await.expect(200);

    // No mark is left, so a version that is restored on purpose is copied.
    source.state().open = Some(1);
    source.succeed(&cluster, &[]).await;
    conclave.get("secret/data/a?version=1").await.expect(200);
}

#[tokio::test]
async fn a_rejected_undelete_leaves_no_mark() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let journal = cluster.path().join("journal").display().to_string();
    source.state().may_delete = false;
    let output = source.import(&cluster, &["--undelete", &journal]).output().await;
    assert_eq!(output.expect("it runs").status.code(), Some(5));

    source.state().open = Some(1);
    source.succeed(&cluster, &[]).await;
    Vault::root(&cluster)
        .get("secret/data/a?version=1")
        .await
        .expect(200);
}

#[tokio::test]
async fn an_obsolete_journal_does_not_delete_a_restored_version() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let [old, new] = ["old", "new"].map(|name| cluster.path().join(name).display().to_string());
    source
        .kill_import_while_undeleted(&cluster, &["--undelete", &old])
        .await;
    source.succeed(&cluster, &["--undelete", &new]).await;

    source.state().open = Some(1);
    let report = source.succeed(&cluster, &["--undelete", &old]).await;
    assert!(report.contains("version 1 stays readable"), "{report}");
    assert_eq!(source.state().open, Some(1));
    assert_eq!(fs::read_dir(&old).expect("a directory").count(), 0);
    Vault::root(&cluster)
        .get("secret/data/a?version=1")
        .await
        .expect(200);
}

#[tokio::test]
async fn a_journal_does_not_delete_a_version_of_a_recreated_secret() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let journal = cluster.path().join("journal").display().to_string();
    source
        .kill_import_while_undeleted(&cluster, &["--undelete", &journal])
        .await;

    source.state().created_day = 2;
    source.state().deleted = [3].into();
    source.state().open = None;
    let report = source.succeed(&cluster, &["--undelete", &journal]).await;
    assert!(report.contains("created again"), "{report}");
    Vault::root(&cluster)
        .get("secret/data/a?version=1")
        .await
        .expect(200);
}

#[tokio::test]
async fn a_journal_that_may_be_current_deletes_and_names_the_command_that_restores() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let journal = cluster.path().join("journal").display().to_string();
    let undelete = ["--undelete", journal.as_str()];
    source.succeed(&cluster, &undelete).await;

    // That `secret/` has the version says nothing about a later import into another mount.
    source
        .kill_import_while_undeleted(&cluster, &["--undelete", &journal, "--to", "other"])
        .await;
    let file = journal_file(&journal);
    let report = source.succeed(&cluster, &undelete).await;
    assert!(report.contains(RESTORE_COMMAND), "{report}");
    assert_eq!(source.state().open, None);

    // A file of release 0.4 does not name its destination.
    let store = format!("{}/secret", source.server.url.trim_end_matches('/'));
    let entry = json!({"store": store, "secret": "a", "versions": [1]});
    fs::write(file, entry.to_string()).expect("it is written");
    source.state().open = Some(1);
    let report = source.succeed(&cluster, &undelete).await;
    assert!(report.contains(RESTORE_COMMAND), "{report}");
    assert_eq!(source.state().open, None);
    Vault::root(&cluster)
        .get("secret/data/a?version=1")
        .await
        .expect(404);
}

#[tokio::test]
async fn a_mark_applies_after_a_local_write_took_its_number_and_can_be_cleared() {
    let (cluster, source, journal) = killed_import().await;
    Vault::root(&cluster).put("a", json!({"n": "local"})).await;
    let outcome_of = async |more: &[&str]| {
        let output = source.import(&cluster, more).output().await.expect("it runs");
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        outcome(&output, "a")["outcome"].clone()
    };

    // `--overwrite` applies only to a secret that differs.
    assert_eq!(outcome_of(&[]).await, "refused");
    assert_eq!(
        outcome_of(&["--undelete", &format!("{journal}-new")]).await,
        "differs"
    );
    assert_eq!(source.state().open, None);

    // The conflict does not keep the mark, so the version can be restored on purpose.
    source.state().open = Some(1);
    assert_eq!(outcome_of(&[]).await, "differs");
}

#[tokio::test]
async fn a_journal_is_not_obsolete_if_its_version_was_copied_as_readable() {
    let (cluster, source, journal) = killed_import().await;
    let conclave = Vault::root(&cluster);
    // This removes the mark.
    conclave.delete("secret/metadata/a").await.expect(204);
    source.succeed(&cluster, &[]).await;
    conclave.get("secret/data/a?version=1").await.expect(200);

    source.succeed(&cluster, &["--undelete", &journal]).await;
    assert_eq!(source.state().open, None);
    conclave.get("secret/data/a?version=1").await.expect(404);
}

#[tokio::test]
async fn a_journal_of_all_mounts_is_finished_by_the_import_of_one() {
    let (cluster, source, journal) = killed_import().await;
    let file = move_to_subdirectory(&journal);
    // The other mount has no mark.
    source
        .succeed(&cluster, &["--undelete", &journal, "--to", "other"])
        .await;
    assert_eq!(source.state().open, None);
    assert!(!file.exists());
    Vault::root(&cluster)
        .get("other/data/a?version=1")
        .await
        .expect(404);
}

#[tokio::test]
async fn a_journal_of_a_moved_mount_stops_the_import_until_it_is_removed() {
    let (cluster, source, journal) = killed_import().await;
    let file = move_to_subdirectory(&journal);
    source.state().mount = "moved";
    let options = ["--undelete", &journal, "--mount", "moved"];
    let output = source.import(&cluster, &options).output().await.expect("it runs");
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let line: Value = serde_json::from_str(stderr.lines().next().expect("a line")).expect("JSON");
    let entry = &line["undeleted"];
    assert!(
        entry["store"]
            .as_str()
            .is_some_and(|store| store.ends_with("/secret")),
        "{stderr}"
    );
    assert!(
        entry["secret"] == "a" && entry["versions"] == json!([1]),
        "{stderr}"
    );
    assert_eq!(line["file"], file.display().to_string());
    let conclave = Vault::root(&cluster);
    conclave.get("moved/metadata/a").await.expect(404);

    source.state().open = None;
    fs::remove_file(file).expect("it is removed");
    source.succeed(&cluster, &options).await;
    conclave.get("moved/data/a?version=2").await.expect(200);
}

#[tokio::test]
async fn the_import_of_all_mounts_cleans_up_while_the_cluster_is_unavailable() {
    let (mut cluster, source, journal) = killed_import().await;
    let mut import = source.import(&cluster, &["--all", "--undelete", &journal, "--timeout-s", "2"]);
    cluster.kill(0).await;
    let output = import.output().await.expect("it runs");
    assert_eq!(output.status.code(), Some(6), "{output:?}");
    assert_eq!(source.state().open, None);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(RESTORE_COMMAND), "{stderr}");
}

#[tokio::test]
async fn a_second_kill_does_not_lose_the_note_about_a_deletion() {
    let (cluster, source, journal) = killed_import().await;
    source.state().is_silent = true;
    let mut import = source.import(&cluster, &["--undelete", &journal]);
    let mut child = import.stderr(Stdio::piped()).spawn().expect("it starts");
    eventually("it is undeleted again", TIMEOUT, async || {
        let count = source.state().undeleted.len();
        (count > 1).then_some(()).ok_or_else(|| count.to_string())
    })
    .await;
    child.start_kill().expect("the process is still running");
    let output = child.wait_with_output().await.expect("it exits");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(RESTORE_COMMAND), "{stderr}");
}

#[tokio::test]
async fn a_version_that_is_restored_during_the_import_stays_readable() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let journal = cluster.path().join("journal").display().to_string();
    source.state().restored_after_metadata_read = Some(1);
    let output = source.import(&cluster, &["--undelete", &journal]).output().await;
    assert_eq!(outcome(&output.expect("it runs"), "a")["outcome"], "differs");
    assert_eq!(source.state().open, Some(1));
}

#[tokio::test]
async fn a_restored_version_takes_its_new_expiry() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let journal = cluster.path().join("journal").display().to_string();
    source.state().expiry_time = "2090-01-01T00:00:00Z";
    source.succeed(&cluster, &["--undelete", &journal]).await;

    source.state().open = Some(1);
    source.succeed(&cluster, &[]).await;
    Vault::root(&cluster)
        .get("secret/data/a?version=1")
        .await
        .expect(200);
    // A different expiry would be a conflict now.
    source.succeed(&cluster, &[]).await;
}

#[tokio::test]
async fn only_needed_versions_are_undeleted_and_leftovers_are_reported() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let there = MockVault::start().await;
    let notes = cluster.path().join("undeleted");
    let undelete = ["--undelete", notes.to_str().expect("a path in UTF-8")];

    // The source fails while a version is undeleted, and has not recovered when the next import starts.
    there.state().fails_while_open = true;
    for _ in 0..2 {
        let mut import = there.import(&cluster, &undelete);
        let failed = import.args(["--timeout-s", "3"]).output().await.expect("it runs");
        assert_eq!(failed.status.code(), Some(6), "{failed:?}");
        let stderr = String::from_utf8_lossy(&failed.stderr).into_owned();
        let left: Value = serde_json::from_str(stderr.lines().next().expect("a line")).expect("JSON");
        let left = &left["undeleted"];
        assert!(
            left["secret"] == "a" && left["versions"] == json!([1]),
            "{stderr}"
        );
    }
    there.state().fails_while_open = false;

    // Printing another secret's result fails while a version is undeleted.
    there.state().other = SecondSecret::Listed;
    let full = File::options().write(true).open("/dev/full").expect("a device");
    let unprinted = there.import(&cluster, &undelete).stdout(full).status().await;
    assert_eq!(unprinted.expect("it runs").code(), Some(1));
    assert_eq!(there.state().other, SecondSecret::None);
    assert_eq!(there.state().open, None);
    assert_eq!(fs::read_dir(&notes).expect("a directory").count(), 0);

    // With more versions than fit in one request, each is undeleted once, and none that was already copied.
    let import = async || {
        let moved = there.import(&cluster, &undelete).output().await.expect("it runs");
        assert!(moved.status.success(), "{moved:?}");
    };
    import().await;
    there.state().undeleted.clear();
    there.state().deleted = (1..=210).collect();
    import().await;
    assert_eq!(there.state().undeleted, (4..=210).collect::<Vec<u32>>());
    assert_eq!(there.state().open, None);
}

/// Kills an import while version 1 is undeleted, and returns its servers and its directory.
async fn killed_import() -> (TestCluster, MockVault, String) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let source = MockVault::start().await;
    let journal = cluster.path().join("journal").display().to_string();
    source
        .kill_import_while_undeleted(&cluster, &["--undelete", &journal])
        .await;
    (cluster, source, journal)
}

/// The only file in a journal directory.
fn journal_file(journal: &str) -> PathBuf {
    let mut files = fs::read_dir(journal).expect("a directory");
    files.next().expect("a file").expect("it is listed").path()
}

/// Moves the only file into a subdirectory, as `--all` has one for each mount. Returns its new path.
fn move_to_subdirectory(journal: &str) -> PathBuf {
    let (file, subdirectory) = (journal_file(journal), Path::new(journal).join("0f".repeat(16)));
    fs::create_dir(&subdirectory).expect("it is created");
    let new_path = subdirectory.join(file.file_name().expect("a name"));
    fs::rename(file, &new_path).expect("it is moved");
    new_path
}

/// A mock Vault with one secret. Of its three versions, only the second is not deleted.
struct MockVault {
    server: MockProviderServer,
    does: Arc<Mutex<MockState>>,
    /// The importer's token for Conclave. Without one, it is an administrator.
    conclave_token: Option<String>,
}

struct MockState {
    mount: &'static str,
    /// The deleted versions, which include the newest.
    deleted: BTreeSet<u32>,
    /// The version that is temporarily undeleted.
    open: Option<u32>,
    /// The version that a user restores right after the next read of the metadata.
    restored_after_metadata_read: Option<u32>,
    /// The `deletion_time` of the readable versions.
    expiry_time: &'static str,
    /// The day of the month on which the versions were written.
    created_day: u8,
    may_delete: bool,
    /// Whether reads of a value hang.
    is_silent: bool,
    fails_while_open: bool,
    other: SecondSecret,
    /// Every version that has been undeleted.
    undeleted: Vec<u32>,
}

/// The state of a second secret, which the mock reports as gone while a version of the first is undeleted.
#[derive(Clone, Copy, PartialEq, Debug)]
enum SecondSecret {
    None,
    Listed,
    Gone,
}

impl MockVault {
    async fn start() -> Self {
        let does = Arc::new(Mutex::new(MockState {
            mount: "secret",
            deleted: [1, 3].into(),
            open: None,
            restored_after_metadata_read: None,
            expiry_time: "",
            created_day: 1,
            may_delete: true,
            is_silent: false,
            fails_while_open: false,
            other: SecondSecret::None,
            undeleted: Vec::new(),
        }));
        let doing = does.clone();
        let server = MockProviderServer::start(move |question: ProviderRequest| {
            let reply = lock(&doing).respond(&question);
            async move {
                match reply {
                    Some(reply) => reply,
                    None => pending().await,
                }
            }
        });
        Self {
            server: server.await,
            does,
            conclave_token: None,
        }
    }

    fn state(&self) -> MutexGuard<'_, MockState> {
        lock(&self.does)
    }

    /// Kills an import while version 1 is undeleted.
    async fn kill_import_while_undeleted(&self, cluster: &TestCluster, more: &[&str]) {
        self.state().is_silent = true;
        let mut killed = self.import(cluster, more).spawn().expect("it starts");
        eventually("it is undeleted", TIMEOUT, async || {
            let is_undeleted = self.state().open.is_some();
            is_undeleted
                .then_some(())
                .ok_or_else(|| "it is deleted".to_owned())
        })
        .await;
        killed.kill().await.expect("the process is still running");
        self.state().is_silent = false;
        assert_eq!(self.state().open, Some(1));
    }

    /// Runs an import that must succeed, and returns its report.
    async fn succeed(&self, cluster: &TestCluster, more: &[&str]) -> String {
        let output = self.import(cluster, more).output().await.expect("it runs");
        assert!(output.status.success(), "{output:?}");
        stdout_text(&output)
    }

    fn import(&self, cluster: &TestCluster, more: &[&str]) -> tokio::process::Command {
        let mut command: Command = match &self.conclave_token {
            None => cluster.command(),
            Some(token) => {
                let mut command = cluster.command_as(None);
                command.env("CONCLAVE_TOKEN", token);
                command
            }
        };
        command
            .args(["--json", "import", "vault", "--address", &self.server.url])
            .args((!more.contains(&"--all")).then_some("--only-secrets"))
            .args(more)
            .env("VAULT_TOKEN", "s.token")
            .env("NO_PROXY", "127.0.0.1");
        let mut command = tokio::process::Command::from(command);
        command.kill_on_drop(true);
        command
    }
}

fn lock(does: &Mutex<MockState>) -> MutexGuard<'_, MockState> {
    does.lock().expect("the lock is not poisoned")
}

impl MockState {
    fn is_deleted(&self, number: u32) -> bool {
        self.deleted.contains(&number) && self.open != Some(number)
    }

    fn version(&self, number: u32) -> Value {
        let deletion_time = if self.is_deleted(number) {
            "2026-02-01T00:00:00Z"
        } else {
            self.expiry_time
        };
        let created_time = format!("2026-01-{:02}T00:00:00.{number:03}Z", self.created_day);
        json!({"created_time": created_time, "deletion_time": deletion_time, "destroyed": false})
    }

    /// Returns `None` to send no response.
    fn respond(&mut self, question: &ProviderRequest) -> Option<Reply> {
        let data = |data: Value| Some(Reply::of(json!({"data": data})));
        let busy = || Some(Reply::with(503, json!({"errors": ["not now"]})));
        if self.fails_while_open && self.open.is_some() {
            return busy();
        }
        let (path, query) = question.path.split_once('?').unwrap_or((&question.path, ""));
        let mount = format!("{}/", self.mount);
        match path.strip_prefix("/v1/")?.replacen(&mount, "secret/", 1).as_str() {
            "auth/token/lookup-self" => data(json!({})),
            "sys/internal/ui/mounts" => data(json!({
                "auth": {}, "secret": {mount: {"type": "kv", "options": {"version": "2"}}},
            })),
            "secret/metadata/" if self.other == SecondSecret::Listed => data(json!({"keys": ["a", "b"]})),
            "secret/metadata/" => data(json!({"keys": ["a"]})),
            "secret/metadata/a" => {
                let newest = *self.deleted.last()?;
                let versions = (1..=newest).map(|number| (number.to_string(), self.version(number)));
                let versions: Map<String, Value> = versions.collect();
                self.open = self.restored_after_metadata_read.take().or(self.open);
                data(json!({"current_version": newest, "custom_metadata": null, "versions": versions}))
            }
            "secret/metadata/b" if self.open.is_none() => busy(),
            "secret/metadata/b" => {
                self.other = SecondSecret::Gone;
                Some(Reply::with(404, json!({"errors": []})))
            }
            "secret/data/a" if self.other != SecondSecret::None => {
                if self.other == SecondSecret::Gone {
                    self.other = SecondSecret::None;
                }
                busy()
            }
            "secret/data/a" if self.is_silent => None,
            "secret/data/a" => {
                let number: u32 = query.strip_prefix("version=")?.parse().ok()?;
                match self.is_deleted(number) {
                    true => Some(Reply::with(404, json!({"data": {"data": null}}))),
                    false => data(json!({"data": {"n": number}, "metadata": {}})),
                }
            }
            "secret/delete/a" if !self.may_delete => Some(Reply::with(403, json!({"errors": ["denied"]}))),
            change @ ("secret/delete/a" | "secret/undelete/a") => {
                let body: BTreeMap<String, Vec<u32>> = serde_json::from_str(&question.body).ok()?;
                let &[version] = body["versions"].as_slice() else {
                    return Some(Reply::with(400, json!({"errors": ["more than one at a time"]})));
                };
                if !self.deleted.contains(&version) || self.open.is_some_and(|open| open != version) {
                    return Some(Reply::with(400, json!({"errors": ["not this one, or not now"]})));
                }
                self.open = (change == "secret/undelete/a").then_some(version);
                self.undeleted.extend(self.open);
                Some(Reply::with(204, ""))
            }
            _ => Some(Reply::with(404, json!({"errors": []}))),
        }
    }
}
