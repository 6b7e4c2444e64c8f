//! `config check` rejects every setting for backups and S3 that would not work or would be ignored. It sends no request.

use super::{assert_contains, text};
use conclave_testkit::TestCluster;

#[test]
fn config_check_names_the_wrong_key() {
    let cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    let bucket = "backup.to=s3://bucket/a s3.endpoint=http://127.0.0.1:1";
    let with_keys = format!("{bucket} aws.credentials=environment");
    for (settings, code, message) in [
        (with_keys.clone(), 0, "can be used"),
        ("backup.every=1h".to_owned(), 5, "backup.to: is required"),
        (
            "backup.to=backups backup.every=60".to_owned(),
            5,
            "expected a duration",
        ),
        (
            "backup.to=backups backup.keep=0".to_owned(),
            5,
            "backup.keep: must be greater than 0",
        ),
        (
            "backup.to=missing/backups".to_owned(),
            0,
            "nor its parent is a directory",
        ),
        ("backup.to=gs://bucket".to_owned(), 5, "gs:// is not supported"),
        (bucket.to_owned(), 5, "aws.credentials: is required"),
        (
            format!("{bucket} aws.credentials=container"),
            5,
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ),
        (
            format!("{bucket} aws.credentials=file"),
            5,
            "aws.credentials_file: is required",
        ),
        (
            format!("{bucket} aws.credentials=file aws.credentials_file=none"),
            1,
            "No such file",
        ),
        (
            format!("{with_keys} aws.profile=other"),
            5,
            "aws.profile: requires",
        ),
        (
            format!("{with_keys} s3.kms_key_id=key"),
            5,
            "s3.kms_key_id: requires",
        ),
        (
            format!("{with_keys} s3.addressing=virtual-hosted s3.endpoint=https://s3.example"),
            0,
            "can be used",
        ),
        (
            format!("{with_keys} s3.addressing=virtual-hosted"),
            5,
            "s3.addressing: \"virtual-hosted\" needs an endpoint with a host name",
        ),
        (
            format!("{with_keys} s3.endpoint=http://s3.example"),
            5,
            "s3.endpoint: is not encrypted",
        ),
        (
            format!("{with_keys} audit.archive=s3://bucket/a"),
            5,
            "audit.archive: must have its own prefix",
        ),
        (
            format!("{with_keys} audit.archive=s3://bucket/a/audit"),
            0,
            "audit.archive: is below backup.to",
        ),
    ] {
        let mut check = cluster.command();
        check
            .env_clear()
            .env("AWS_ACCESS_KEY_ID", "A")
            .env("AWS_SECRET_ACCESS_KEY", "a");
        check.args(["config", "check", "--config", text(&cluster.node(0).config)]);
        check.args(settings.split(' ').flat_map(|setting| ["--set", setting]));
        let output = check.output().expect("it runs");
        assert_eq!(output.status.code(), Some(code), "{settings}: {output:?}");
        assert_contains(
            &String::from_utf8_lossy(&[output.stdout, output.stderr].concat()),
            message,
        );
    }
}
