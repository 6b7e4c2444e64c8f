//! A bucket that fails gives a clear error, costs no verified backup, and is used again once it works.

use super::{
    ACCESS_KEY, FAILURES, LAST_SUCCESS, SECRET_KEY, archive_all, assert_contains, checkpoint, expect_exit,
    fill, json_of, lose_node,
    mock_s3::{Fault, MockS3},
    next_backup, node_with_s3, text, wait_for, wait_for_failure, write_credentials,
};
use conclave_proto::backups::BackupStatus;
use conclave_testkit::{
    BINARY, Builder, TestCluster,
    requests::{log, metric},
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use serde_json::json;
use std::{collections::BTreeSet, fs, path::PathBuf, process::Command};
use tempfile::TempDir;

/// The mock, and a credentials file that it accepts.
struct Fixture {
    s3: MockS3,
    credentials: PathBuf,
    _directory: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let credentials = directory.path().join("credentials");
        write_credentials(&credentials, ACCESS_KEY, SECRET_KEY);
        Self {
            s3: MockS3::start().await,
            credentials,
            _directory: directory,
        }
    }

    fn node(&self) -> Builder {
        node_with_s3(&self.s3.endpoint, &self.credentials)
    }

    fn node_with_backups(&self) -> Builder {
        self.node()
            .setting("backup.to", "s3://bucket/backups")
            .setting("backup.every", "1s")
            .setting("backup.keep", "1")
            .setting("backup.bytes_per_s", "1000000000")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failure_of_a_bucket_is_reported_and_costs_no_verified_backup() {
    let fixture = Fixture::start().await;
    let s3 = &fixture.s3;
    let cluster = fixture
        .node_with_backups()
        .setting("s3.timeout_ms", "1000")
        .start()
        .await;
    let config = text(&cluster.node(0).config);
    next_backup(&cluster).await;

    for (fault, message) in [
        (Fault::MissingBucket, "404 Not Found: NoSuchBucket"),
        (Fault::Full, "QuotaExceeded"),
        (Fault::Slow, "timed out (s3.timeout_ms)"),
        (Fault::Truncating, "failed verification: it was cut off"),
        (Fault::NoReading, "cannot read back s3://bucket/backups/"),
    ] {
        s3.fail(fault);
        let status = wait_for_failure(&cluster, message).await;
        let last = status.last_success.expect("an earlier backup");
        let key = last.location.strip_prefix("s3://bucket/").expect("the bucket");
        assert!(
            s3.keys(".backup").iter().any(|stored| stored == key),
            "{fault:?} cost {key}"
        );
        assert_eq!(
            metric(&cluster, 0, LAST_SUCCESS).await,
            last.time_ms as f64 / 1000.0
        );
    }
    // Files that cannot be read back must not pile up.
    let mut times_ms = BTreeSet::new();
    while times_ms.len() < 4 {
        let new_failure = |status: &BackupStatus| {
            Some(status.last_failure.as_ref()?.time_ms).filter(|time_ms| !times_ms.contains(time_ms))
        };
        let time_ms = wait_for(&cluster, 0, "another backup fails", new_failure).await;
        times_ms.insert(time_ms);
    }
    write_credentials(&fixture.credentials, "OTHER", SECRET_KEY);
    let status = wait_for_failure(&cluster, "403 Forbidden: InvalidAccessKeyId").await;
    assert!(
        s3.keys(".backup").len() <= 3,
        "unverified files pile up: {:?}",
        s3.keys(".backup")
    );
    assert!(metric(&cluster, 0, FAILURES).await >= 6.0);
    assert_contains(&cluster.succeed(&["status"]), "InvalidAccessKeyId");
    assert_contains(&cluster.succeed(&["doctor"]), "warn  backups");
    assert_contains(
        &expect_exit(&cluster, &["backup", "list", "--config", config], 1),
        "InvalidAccessKeyId",
    );
    assert!(!log(&cluster, 0).contains(SECRET_KEY));

    // The file is read again without a reload. A bucket that forbids deletion gets backups all the same.
    s3.fail(Fault::NoDeletion);
    write_credentials(&fixture.credentials, ACCESS_KEY, SECRET_KEY);
    let failure = wait_for(&cluster, 0, "retention fails after a backup", |new| {
        let has_succeeded = new.last_success != status.last_success && new.last_failure.is_none();
        new.retention_failure.clone().filter(|_| has_succeeded)
    });
    assert_contains(&failure.await.message, "AccessDenied");
    let old = status.last_success.expect("an earlier backup").location;
    cluster.succeed(&["backup", "verify", &old, "--config", config]);
    s3.fail(Fault::None);
    wait_for(&cluster, 0, "retention works again", |status| {
        status.retention_failure.is_none().then_some(())
    })
    .await;
    assert_contains(
        &expect_exit(&cluster, &["backup", "verify", &old, "--config", config], 1),
        "NoSuchKey",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stray_objects_are_skipped_with_a_warning() {
    let fixture = Fixture::start().await;
    let mut cluster = fixture.node_with_backups().start().await;
    let (keys, config) = (
        cluster.succeed(&["audit", "key"]),
        text(&cluster.node(0).config).to_owned(),
    );
    let first = next_backup(&cluster).await.location;
    let key_of = |location: &str| {
        location
            .strip_prefix("s3://bucket/")
            .expect("the bucket")
            .to_owned()
    };
    let own = key_of(first.rsplit_once('/').expect("a prefix").0);
    for key in [
        "backups//a.backup",
        "backups/cold.backup",
        &format!("{own}//b"),
        &format!("{own}/Icon&#13;"),
    ] {
        fixture.s3.state().objects.insert(key.to_owned(), "stray".into());
    }
    fixture
        .s3
        .state()
        .in_glacier
        .insert("backups/cold.backup".to_owned());
    for _ in 0..3 {
        next_backup(&cluster).await;
    }
    assert!(
        !fixture.s3.keys(".backup").contains(&key_of(&first)),
        "retention continues"
    );
    assert_contains(&log(&cluster, 0), "skipped an object");
    cluster.kill(0).await;

    let latest = [
        "backup",
        "verify",
        "s3://bucket/backups",
        "--latest",
        "--key",
        keys.trim(),
        "--config",
        &config,
    ];
    for arguments in [&latest[..], &["backup", "list", "--config", &config]] {
        let printed = expect_exit(&cluster, arguments, 0);
        for part in [
            "skipped s3://bucket/backups/cold.backup",
            "InvalidObjectState",
            "\"backups//\"",
            "-node-1.backup",
        ] {
            assert_contains(&printed, part);
        }
    }
    // A scheduled backup in Glacier is no stray object.
    let newest = json_of(&cluster, &latest)[0]["location"].clone();
    let newest = newest.as_str().expect("a location");
    fixture.s3.state().in_glacier.insert(key_of(newest));
    assert_contains(&expect_exit(&cluster, &latest, 5), newest);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_permission_to_read_only_the_read_is_repeated() {
    let fixture = Fixture::start().await;
    let s3 = &fixture.s3;
    s3.fail(Fault::NoReading);
    let cluster = fixture.node().setting("backup.to", "s3://bucket").start().await;
    wait_for_failure(&cluster, "cannot read back").await;
    let uploaded = s3.keys(".backup");
    crate::replication::standby::wait_for_metric(&cluster, 0, FAILURES, |failures| failures >= 2.0).await;
    s3.fail(Fault::None);
    let backup = wait_for(&cluster, 0, "the file is verified", |status| {
        status.last_success.clone()
    })
    .await;
    assert_eq!(s3.keys(".backup"), uploaded);
    assert!(backup.location.ends_with(&uploaded[0]), "{backup:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_can_have_another_ca_than_the_other_services() {
    let empty = |_: ProviderRequest| std::future::ready(Reply::of("<ListBucketResult></ListBucketResult>"));
    let (s3, kms) = tokio::join!(
        MockProviderServer::start_with_tls(empty),
        MockProviderServer::start_with_tls(empty)
    );
    let directory = tempfile::tempdir().expect("a directory");
    let [s3_ca, kms_ca] = [("s3.pem", &s3), ("kms.pem", &kms)].map(|(name, server)| {
        let path = directory.path().join(name);
        fs::write(&path, &server.authority).expect("a file");
        path
    });
    for (s3_authority, succeeds) in [(Some(&s3_ca), true), (None, false)] {
        let mut list = Command::new(*BINARY);
        list.env_clear()
            .envs([
                ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
                ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ])
            .envs([
                ("CONCLAVE_AWS__CREDENTIALS", "environment"),
                ("CONCLAVE_S3__ENDPOINT", s3.url.as_str()),
            ])
            .env("CONCLAVE_AWS__AUTHORITY", &kms_ca)
            .envs(s3_authority.map(|path| ("CONCLAVE_S3__AUTHORITY", path)));
        let listed = list
            .args(["backup", "list", "s3://bucket"])
            .output()
            .expect("it runs");
        assert_eq!(listed.status.success(), succeeds, "{listed:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_is_cut_off_is_aborted_and_repeated() {
    let fixture = Fixture::start().await;
    let s3 = &fixture.s3;
    s3.fail(Fault::CutOff);
    let builder = fixture.node_with_backups().setting("s3.encryption", "aws:kms");
    let cluster = builder.setting("s3.kms_key_id", "alias/backups").start().await;
    // More than one part.
    fill(&cluster, 9, 1 << 20).await;
    wait_for_failure(&cluster, "cannot write s3://bucket/backups/").await;
    assert!(s3.state().aborted_uploads > 0);

    s3.fail(Fault::None);
    let backup = next_backup(&cluster).await;
    assert!(backup.bytes > 9 << 20, "{backup:?}");
    let state = s3.state();
    assert!(state.uploads.len() <= 1, "only a running upload is unfinished");
    assert_eq!(Vec::from_iter(&state.encryption), ["aws:kms alias/backups"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_service_is_used_only_if_it_is_the_configured_source() {
    let s3 = MockS3::start().await;
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("s3.endpoint", &s3.endpoint)
        .setting("aws.credentials", "instance")
        .setting("aws.metadata_endpoint", &s3.endpoint)
        .setting("backup.to", "s3://bucket")
        .start()
        .await;
    wait_for(&cluster, 0, "there is a backup", |status| {
        status.last_success.clone()
    })
    .await;
    // A token, the role's name and its keys, which are then cached.
    assert_eq!(s3.state().metadata_requests, 3);

    let list = |s3: &MockS3| {
        let endpoint = format!("s3.endpoint={}", s3.endpoint);
        let mut command = cluster.command();
        command
            .env_remove("CONCLAVE_CONFIG")
            .env_remove("AWS_SESSION_TOKEN")
            .env("AWS_ACCESS_KEY_ID", ACCESS_KEY)
            .env("AWS_SECRET_ACCESS_KEY", SECRET_KEY)
            .args(["backup", "list", "s3://bucket", "--set", &endpoint]);
        command
    };
    // The node lists its own bucket after a backup, which would add to the count of requests.
    let idle_s3 = MockS3::start().await;
    let without_source = list(&idle_s3).output().expect("it runs");
    assert_eq!(without_source.status.code(), Some(2), "{without_source:?}");
    assert_contains(
        &String::from_utf8_lossy(&without_source.stderr),
        "aws.credentials: is required",
    );
    assert_eq!(idle_s3.state().requests, 0);
    let listed = list(&s3)
        .args(["--set", "aws.credentials=environment"])
        .output()
        .expect("it runs");
    assert_contains(&String::from_utf8_lossy(&listed.stdout), "-node-1.backup");
    assert_eq!(s3.state().metadata_requests, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_identity_or_container_token_is_exchanged_for_keys() {
    let (s3, directory) = (MockS3::start().await, tempfile::tempdir().expect("a directory"));
    let issuer = MockProviderServer::start_with_tls(|request: ProviderRequest| {
        const EXPIRY: &str = "2100-01-01T00:00:00Z";
        std::future::ready(match (request.method.as_str(), request.authorization.as_str()) {
            ("POST", _) => Reply::of(format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
                 <AccessKeyId>{ACCESS_KEY}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                 <SessionToken>t</SessionToken><Expiration>{EXPIRY}</Expiration>\
                 </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
            )),
            ("GET", "the-token") => Reply::of(
                json!({"AccessKeyId": ACCESS_KEY, "SecretAccessKey": "s", "Token": "t", "Expiration": EXPIRY}),
            ),
            _ => Reply::with(403, ""),
        })
    })
    .await;
    let (token, authority) = (directory.path().join("token"), directory.path().join("ca.pem"));
    fs::write(&token, "the-token").expect("a file");
    fs::write(&authority, &issuer.authority).expect("a file");
    for (source, sts_endpoint) in [("web-identity", Some(&issuer.url)), ("container", None)] {
        let mut list = Command::new(*BINARY);
        list.env_clear()
            .env("CONCLAVE_AWS__CREDENTIALS", source)
            .env("CONCLAVE_AWS__AUTHORITY", &authority)
            .envs(sts_endpoint.map(|url| ("CONCLAVE_AWS__STS_ENDPOINT", url)))
            .env("AWS_ENDPOINT_URL_S3", &s3.endpoint)
            .env("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/conclave")
            .env("AWS_WEB_IDENTITY_TOKEN_FILE", &token)
            .env("AWS_CONTAINER_CREDENTIALS_FULL_URI", &issuer.url)
            .env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token);
        let listed = list
            .args(["backup", "list", "s3://bucket"])
            .output()
            .expect("it runs");
        assert!(listed.status.success(), "{source}: {listed:?}");
    }
    assert_eq!((issuer.request_count(), s3.state().requests), (2, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_needs_conditional_writes_and_is_not_continued_by_a_restored_copy() {
    let fixture = Fixture::start().await;
    let s3 = &fixture.s3;
    s3.fail(Fault::IgnoringConditions);
    let builder = fixture.node().setting("audit.archive", "s3://bucket/audit");
    let mut cluster = builder.setting("s3.encryption", "AES256").start().await;
    let config = text(&cluster.node(0).config).to_owned();
    let archive_failure = async |cluster: &TestCluster| {
        checkpoint(cluster).await;
        let failure = wait_for(cluster, 0, "archiving fails", |status| {
            status.archive_failure.clone()
        });
        failure.await.message
    };
    assert_contains(&archive_failure(&cluster).await, "ignores conditional writes");
    assert!(metric(&cluster, 0, "conclave_audit_archive_failures_total").await > 0.0);
    assert_eq!(s3.keys(".bundle"), Vec::<String>::new());

    // The retry finds the name taken by its own write.
    s3.fail(Fault::LosingOneResponse);
    archive_all(&cluster).await;
    assert_eq!(s3.state().fault, Fault::None);
    archive_all(&cluster).await;
    let keys = cluster.succeed(&["audit", "key"]);
    let verify = [
        "audit",
        "verify",
        "s3://bucket/audit",
        "--key",
        keys.trim(),
        "--config",
        &config,
    ];
    assert_eq!(json_of(&cluster, &verify)[0]["complete"], true);
    assert_eq!(Vec::from_iter(&s3.state().encryption), ["AES256 none"]);

    // The archive ends before the backup does, so the copy's log would extend it.
    s3.fail(Fault::MissingBucket);
    let backup = text(&cluster.path().join("backup")).to_owned();
    cluster.succeed(&["backup", "-o", &backup]);
    lose_node(&mut cluster).await;
    s3.fail(Fault::None);
    let bundles = s3.keys(".bundle");
    cluster.succeed(&["restore", &backup, "--config", &config]);
    cluster.restart(0).await;
    assert_contains(
        &archive_failure(&cluster).await,
        "from which this cluster was restored",
    );
    assert_eq!(s3.keys(".bundle"), bundles);
    cluster.succeed(&[
        "audit",
        "archive",
        "--begin",
        "s3://bucket/audit-2",
        "--config",
        &config,
    ]);
    assert!(s3.keys(".bundle").iter().any(|key| key.starts_with("audit-2/")));
}
