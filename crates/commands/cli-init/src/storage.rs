//! The questions about backups, the audit archive and AWS.

use crate::{
    bundle::is_plain_directory,
    options::{Answers, StorageAnswers},
    plan::{Draft, read_ca, read_user_text},
    prompt::{Prompter, given, reject_unused},
    settings::parse_service_url,
};
use conclave_cli_io::CliError;
use conclave_config::{BackupInterval, aws_profile::AwsProfile, storage_address::Address};
use std::path::Path;
use zeroize::Zeroizing;

const DEFAULT_BACKUP_INTERVAL: &str = "1h";
const DEFAULT_BACKUPS_KEPT: u32 = 48;
const CREDENTIAL_SOURCES: [&str; 5] = ["instance", "file", "environment", "web-identity", "container"];
/// The service's sandbox hides these directories, or replaces them with temporary ones.
pub const HIDDEN_DIRECTORIES: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

pub(crate) fn choose(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.storage;
    let is_on_kubernetes = answers.helm.kubernetes.is_some();
    let backups = prompter.require(
        ("--backups", &options.backups),
        "Where do backups go? Give s3://BUCKET/PREFIX, a directory on the hosts, or none.",
        |text| parse_location(text, is_on_kubernetes),
    )?;
    match &backups {
        Some(location) => choose_schedule(options, location, draft)?,
        None => {
            let unused = [
                ("--backup-every", options.backup_every.is_some()),
                ("--backup-keep", options.backup_keep.is_some()),
            ];
            reject_unused(&unused, "a location in --backups")?;
            prompter.warn_about_production("no backups are scheduled");
        }
    }
    let archive = prompter.require(
        ("--audit-archive", &options.audit_archive),
        "Where is the audit log archived? Give s3://BUCKET/PREFIX, a directory that the hosts share, or none.",
        |text| {
            let archive = parse_location(text, is_on_kubernetes)?;
            match backups.as_ref().zip(archive.as_ref()) {
                Some((backups, archive)) if backups.contains(archive) || archive.contains(backups) => Err(
                    "overlaps the backups. The archive has names and identities in plaintext, so give each its own \
                     prefix or directory, side by side"
                        .to_owned(),
                ),
                _ => Ok(archive),
            }
        },
    )?;
    match &archive {
        Some(location) => draft.settings.set("audit.archive", location.to_string()),
        None => prompter.warn_about_production("the audit log is not archived"),
    }
    let mut has_bucket = false;
    for location in [&backups, &archive].into_iter().flatten() {
        match location {
            Address::S3 { .. } => has_bucket = true,
            Address::Local(path) => warn_about_directory(path, prompter),
        }
    }
    if has_bucket {
        choose_s3(answers, prompter, draft)?;
    } else {
        reject_unused(
            &[("--s3-endpoint", options.s3_endpoint.is_some())],
            "an s3:// location",
        )?;
    }
    if has_bucket || draft.kms_region.is_some() {
        return choose_credentials(answers, prompter, draft);
    }
    let unused = [
        ("--aws-region", options.aws_region.is_some()),
        ("--aws-credentials", options.aws_credentials.is_some()),
        ("--aws-credentials-file", options.aws_credentials_file.is_some()),
        ("--aws-profile", options.aws_profile.is_some()),
        ("--aws-ca", options.aws_ca.is_some()),
        ("--aws-role", answers.helm.aws_role.is_some()),
    ];
    reject_unused(&unused, "--seal awskms or an s3:// location")
}

/// `None` for "none".
fn parse_location(text: &str, is_on_kubernetes: bool) -> Result<Option<Address>, String> {
    if text == "none" {
        return Ok(None);
    }
    let directory = text.trim_end_matches('/');
    match Address::parse(Path::new(text))? {
        Address::Local(_) if is_on_kubernetes => Err(
            "expected s3://BUCKET/PREFIX or none. To use a volume, give none, and add it to the chart's values".to_owned(),
        ),
        Address::Local(_) if !is_plain_directory(directory) => Err(
            "expected s3://BUCKET/PREFIX, none, or an absolute path of letters, digits and /._-".to_owned(),
        ),
        Address::Local(path) if path.starts_with("/var/lib/conclave") => {
            Err("is in the data directory, and would be lost with it".to_owned())
        }
        Address::Local(_) => Ok(Some(Address::Local(directory.into()))),
        bucket => Ok(Some(bucket)),
    }
}

fn warn_about_directory(path: &Path, prompter: &Prompter) {
    let advice = match HIDDEN_DIRECTORIES.iter().any(|hidden| path.starts_with(hidden)) {
        true => {
            "is not usable under systemd, whose sandbox hides it from the node. Choose one below /srv or /mnt"
        }
        false => "must be a file system that all hosts share. Mount it before you install the bundles",
    };
    prompter.warn(&format!("{} {advice}.", path.display()));
}

fn choose_schedule(options: &StorageAnswers, location: &Address, draft: &mut Draft) -> Result<(), CliError> {
    let interval = given(("--backup-every", &options.backup_every), |text| {
        BackupInterval::try_from(text.to_owned()).map_err(str::to_owned)?;
        Ok(text.to_owned())
    })?;
    let settings = &mut draft.settings;
    settings.set("backup.to", location.to_string());
    settings.set(
        "backup.every",
        interval.as_deref().unwrap_or(DEFAULT_BACKUP_INTERVAL),
    );
    let count = options.backup_keep.unwrap_or(DEFAULT_BACKUPS_KEPT);
    if count > 0 {
        settings.set("backup.keep", i64::from(count));
    }
    Ok(())
}

fn choose_s3(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.storage;
    let is_asked = options.backups.is_none() || options.audit_archive.is_none();
    let endpoint = prompter.offer(
        ("--s3-endpoint", &options.s3_endpoint),
        is_asked,
        "What is the URL of the S3 service? Press Enter for AWS.",
        |text| {
            parse_service_url(
                text,
                answers
                    .settings
                    .iter()
                    .any(|setting| setting == "s3.allow_http=true"),
            )
        },
    )?;
    let flag = ("--aws-region", &options.aws_region);
    let region = match (&draft.kms_region, &endpoint) {
        (None, None) => Some(prompter.require(flag, "In which region is the bucket?", parse_region)?),
        (kms_region, _) => {
            // Most services other than AWS accept any region, and a node then signs for this one.
            let default = kms_region.as_deref().unwrap_or("us-east-1");
            let question = format!("In which region is the bucket? Press Enter for {default}.");
            let region = prompter.offer(flag, is_asked, &question, parse_region)?;
            region.or_else(|| kms_region.clone())
        }
    };
    for (key, value) in [("s3.endpoint", endpoint), ("aws.region", region)] {
        if let Some(value) = value {
            draft.settings.set(key, value);
        }
    }
    Ok(())
}

fn parse_region(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err("expected a region, such as eu-west-1".to_owned()),
    }
}

fn choose_credentials(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.storage;
    let implied_source = options.aws_credentials_file.as_ref().map(|_| "file".to_owned());
    let source = prompter.require(
        ("--aws-credentials", &options.aws_credentials.clone().or(implied_source)),
        "Where do the nodes get AWS credentials? instance (the EC2 instance's role), file (access keys, which are copied to \
         every node), environment, web-identity or container.",
        |text| {
            let source = CREDENTIAL_SOURCES.into_iter().find(|source| *source == text);
            source.ok_or_else(|| format!("expected one of {}", CREDENTIAL_SOURCES.join(", ")))
        },
    )?;
    draft.settings.set("aws.credentials", source);
    if source == "file" {
        let profile = options.aws_profile.as_deref().unwrap_or("default");
        let (keys, is_temporary) = prompter.require(
            ("--aws-credentials-file", &options.aws_credentials_file),
            "Which file has the access keys, in the format of ~/.aws/credentials?",
            |path| read_profile(path, profile),
        )?;
        if is_temporary {
            prompter.warn(
                "The access keys have a session token, so the nodes lose their access when it expires.",
            );
        }
        draft.add_file("aws.credentials_file", "aws-credentials", keys);
    } else {
        let unused = [
            ("--aws-credentials-file", options.aws_credentials_file.is_some()),
            ("--aws-profile", options.aws_profile.is_some()),
        ];
        reject_unused(&unused, "--aws-credentials file")?;
    }
    if source != "web-identity" {
        reject_unused(
            &[("--aws-role", answers.helm.aws_role.is_some())],
            "--aws-credentials web-identity",
        )?;
    }
    match (source, &answers.helm.kubernetes) {
        ("instance" | "file", _) => {}
        (_, None) => prompter
            .warn("Put the source's AWS_ variables into /etc/conclave/environment on each host first."),
        ("environment", Some(_)) => {
            prompter.warn("Add the AWS_ variables to extraEnv in the chart's values.")
        }
        _ => {}
    }
    // Without a bucket, only STS needs the region.
    let region = given(("--aws-region", &options.aws_region), parse_region)?;
    let has_region = draft
        .settings
        .config()
        .is_ok_and(|config| config.aws.region.is_some());
    if let Some(region) = region
        .or_else(|| draft.kms_region.clone())
        .filter(|_| !has_region)
    {
        draft.settings.set("aws.region", region);
    }
    if let Some(ca) = given(("--aws-ca", &options.aws_ca), read_ca)? {
        draft.add_file("aws.authority", "aws-ca.pem", ca);
    }
    Ok(())
}

/// A credentials file with one profile's keys alone, because the others are not for the nodes; and whether they expire.
fn read_profile(path: &str, profile: &str) -> Result<(Zeroizing<Vec<u8>>, bool), String> {
    let text = read_user_text(path)?;
    let keys = AwsProfile::parse(&text, profile).map_err(|reason| format!("{path}: {reason}"))?;
    let mut parts = vec![
        "[default]\naws_access_key_id = ",
        keys.key_id,
        "\naws_secret_access_key = ",
        keys.secret_key,
        "\n",
    ];
    if let Some(token) = keys.token {
        parts.extend(["aws_session_token = ", token, "\n"]);
    }
    Ok((Zeroizing::new(parts.concat().into_bytes()), keys.token.is_some()))
}
