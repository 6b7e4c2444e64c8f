//! The Helm chart's values and Secrets.
//!
//! Each pod's certificates have a Secret of their own, apart from the seal key and the credentials, so a renewal cannot undo a
//! change to those.

use crate::{
    BundleFile, ClusterRecord, HelmRelease, Node,
    plan::SharedFiles,
    settings::{SEAL_KEY, SharedSettings, TLS_FILES},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use std::net::Ipv4Addr;
use toml::{Table, Value};
use zeroize::Zeroizing;

pub(crate) const VALUES_FILE: &str = "helm/values.yaml";
pub(crate) const CREDENTIALS_FILE: &str = "helm/credentials.yaml";

/// The nodes of a release with this many pods.
pub(crate) fn pods(helm: &HelmRelease, count: usize) -> Result<Vec<Node>, String> {
    if ![1, 3, 5].contains(&count) {
        return Err("the chart runs 1, 3 or 5 nodes".to_owned());
    }
    let HelmRelease {
        namespace, release, ..
    } = helm;
    let pod = |number: usize| Node {
        name: format!("{release}-{number}"),
        host: format!("{release}-{number}.{release}-nodes.{namespace}.svc"),
        listen: Ipv4Addr::UNSPECIFIED.into(),
        api_port: 8200,
        cluster_port: 8201,
        metrics_port: 8202,
    };
    Ok((0..count).map(pod).collect())
}

/// The DNS names of the Services that clients use.
pub(crate) fn service_names(helm: &HelmRelease) -> Vec<String> {
    let HelmRelease {
        namespace, release, ..
    } = helm;
    let names_of = |service: String| {
        [
            format!("{service}.{namespace}"),
            format!("{service}.{namespace}.svc"),
            format!("{service}.{namespace}.svc.cluster.local"),
            service,
        ]
    };
    let services = [release.clone(), format!("{release}-leader")];
    services.into_iter().flat_map(names_of).collect()
}

/// The text of `values.yaml`. Fails for a setting that the chart cannot express.
pub(crate) fn values(
    cluster: &ClusterRecord,
    helm: &HelmRelease,
    settings: &SharedSettings,
    files: &SharedFiles,
    grants: &str,
) -> Result<String, String> {
    let config = settings.config()?;
    let mut settings = settings.clone();
    let names = files.keys().map(String::as_str);
    let credentials: Vec<&str> = names.filter(|name| *name != SEAL_KEY).collect();
    settings.move_files(&credentials, "credentials");
    // The values are a table with dotted keys too.
    let mut values = SharedSettings(Table::new());
    values.set("fullnameOverride", helm.release.as_str());
    values.set("clusterName", cluster.name.as_str());
    values.set("nodes", cluster.nodes.len() as i64);
    values.set("image.repository", helm.image.as_str());
    values.set("grants", grants);
    values.set("certificates.hosts", config.api.allowed_hosts);
    if config.seal.key_file.is_some() {
        values.set("seal.secret", format!("{}-seal", helm.release));
    } else {
        values.set("seal.from", if config.seal.shares { "shares" } else { "slots" });
    }
    if !credentials.is_empty() {
        values.set("credentialsSecret", format!("{}-credentials", helm.release));
    }
    if let Some(role) = &helm.aws_role {
        let annotation = (
            "eks.amazonaws.com/role-arn".to_owned(),
            Value::from(role.as_str()),
        );
        values.set("serviceAccount.annotations", Table::from_iter([annotation]));
    }
    let mut variables = Table::new();
    for (section, keys) in settings.0 {
        let keys = match keys {
            Value::Table(keys) => keys,
            value if section == "data_dir" && value.as_str() == Some("/var/lib/conclave") => continue,
            _ => return Err(format!("the chart chooses {section}")),
        };
        for (key, value) in keys {
            let name = format!("{section}.{key}");
            match (section.as_str(), key.as_str()) {
                ("grants", _) | ("api", "allowed_hosts") | ("seal", "key_file" | "shares") => {}
                ("tls", _) if TLS_FILES.iter().any(|(tls_key, _)| *tls_key == key) => {}
                ("backup" | "aws" | "s3" | "proxy", _) | ("seal", "transit" | "awskms" | "command") => {
                    values.set(&name, value);
                }
                _ if value.is_table() => return Err(format!("the chart has no value for {name}")),
                _ => {
                    variables.insert(name, escape_variable(value));
                }
            }
        }
    }
    values.set("settings", variables);
    let mut text =
        "# Written by `conclave init`. It has no secrets. The chart's values.yaml describes all values.\n"
            .to_owned();
    write_mapping(&values.0, 0, &mut text);
    Ok(text)
}

/// The manifest of a pod's Secret.
pub(crate) fn certificate_secret(helm: &HelmRelease, node: &Node, files: &[BundleFile]) -> Zeroizing<String> {
    let data = files
        .iter()
        .map(|file| (file.path.trim_start_matches("keys/"), file.content.as_slice()));
    manifests(helm, &[(node.name.clone(), data.collect())])
}

/// The manifests of the Secrets with the seal key and with the credentials. Empty if there are neither.
pub(crate) fn shared_secrets(helm: &HelmRelease, files: &SharedFiles) -> Zeroizing<String> {
    let data = files
        .iter()
        .map(|(name, content)| (name.as_str(), content.as_slice()));
    let (seal, credentials): (SecretData<'_>, SecretData<'_>) = data.partition(|(name, _)| *name == SEAL_KEY);
    let secrets = [
        (format!("{}-seal", helm.release), seal),
        (format!("{}-credentials", helm.release), credentials),
    ];
    manifests(helm, &secrets)
}

/// A Secret's files, with their names.
type SecretData<'a> = Vec<(&'a str, &'a [u8])>;

fn manifests(helm: &HelmRelease, secrets: &[(String, SecretData<'_>)]) -> Zeroizing<String> {
    // A buffer that never grows leaves no copies of the keys.
    let files = secrets.iter().flat_map(|(_, data)| data);
    let capacity = files.map(|(_, content)| 2 * content.len() + 256).sum::<usize>() + 1024;
    let mut text = Zeroizing::new(String::with_capacity(capacity));
    for (name, data) in secrets.iter().filter(|(_, data)| !data.is_empty()) {
        text.push_str(&format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: {}\n  namespace: {}\ndata:\n",
            quote(name),
            quote(&helm.namespace)
        ));
        for (file, content) in data {
            text.push_str(&format!("  {}: \"", quote(file)));
            BASE64_STANDARD.encode_string(content, &mut text);
            text.push_str("\"\n");
        }
    }
    text
}

/// The chart passes `settings` as environment variables, in which Kubernetes expands `$(NAME)` and reduces `$$`.
fn escape_variable(value: Value) -> Value {
    match value {
        Value::String(text) => Value::String(text.replace('$', "$$")),
        Value::Array(values) => Value::Array(values.into_iter().map(escape_variable).collect()),
        value => value,
    }
}

fn write_mapping(table: &Table, depth: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    for (key, value) in table {
        // YAML reads short words such as `no` and `null` as other types.
        let is_word = key.len() > 4 && key != "false" && key.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_known = matches!(
            key.as_str(),
            "aws" | "s3" | "seal" | "from" | "main" | "key" | "to" | "keep"
        );
        let key = if is_word || is_known {
            key.clone()
        } else {
            quote(key)
        };
        match value {
            Value::Table(table) if !table.is_empty() => {
                text.push_str(&format!("{indent}{key}:\n"));
                write_mapping(table, depth + 1, text);
            }
            Value::String(lines) if is_block_text(lines) => {
                text.push_str(&format!("{indent}{key}: |\n"));
                text.extend(lines.lines().map(|line| format!("{indent}  {line}\n")));
            }
            value => text.push_str(&format!("{indent}{key}: {}\n", flow(value))),
        }
    }
}

/// Whether a literal block gives this text unchanged.
fn is_block_text(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_graphic())
        && text.ends_with('\n')
        && text.trim_end().len() + 1 == text.len()
        && text.bytes().all(|byte| matches!(byte, b'\n' | b' '..=b'~'))
}

fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => quote(text),
        Value::Array(values) => format!("[{}]", values.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Value::Table(table) => {
            let entries = table
                .iter()
                .map(|(key, value)| format!("{}: {}", quote(key), flow(value)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
        value => value.to_string(),
    }
}

/// A double-quoted YAML scalar, in ASCII.
fn quote(text: &str) -> String {
    let escape = |character: char| match character {
        '"' | '\\' => format!("\\{character}"),
        ' '..='~' => character.to_string(),
        _ => format!("\\U{:08x}", u32::from(character)),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
