//! Checks LDAP and AWS auth methods, the age of providers' groups, and the keys and issuers of identity tokens. It reports
//! nothing if there are none.
//!
//! Only Vault's API has their settings, so an administrator without a token obtains a temporary one.

use super::{
    facts::ClusterFacts,
    report::{Check, Finding, Report},
};
use crate::{
    CliError,
    connection::{Connection, now_ms},
    location::auth_mounts,
    output::Format,
};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_client::{Client, ClientError, KeyedClient, views::MountDescription};
use conclave_proto::cluster_settings::CLUSTER_SETTINGS;
use conclave_proto::kinds::AuthKind;
use conclave_types::{plural::counted, shell::shell_word};
use futures::{StreamExt, stream};
use reqwest::Url;
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::IpAddr};

/// The most auth methods, and the most namespaces, that are examined.
const ITEMS_MAX: usize = 200;
const CONCURRENT_CHECKS: usize = 8;
/// A rotation may wait this long for the next round of its job, or for an election.
const ROTATION_GRACE_MS: i64 = 10 * 60 * 1_000;

pub(super) async fn check(
    facts: &ClusterFacts,
    connection: &Connection,
    format: Format,
    report: &mut Report,
) {
    let Some((client, mut mounts)) = list_mounts(facts, report).await else {
        return;
    };

    let namespaces: BTreeSet<String> = mounts.iter().map(|mount| mount.namespace.clone()).collect();
    let has_cluster_settings = facts
        .nodes
        .iter()
        .any(|node| node.status.rules_version >= CLUSTER_SETTINGS);
    let provider_namespaces: BTreeSet<String> = mounts
        .iter()
        .filter(|mount| has_cluster_settings && has_provider_users(&mount.kind))
        .map(|mount| mount.namespace.clone())
        .collect();
    mounts.retain(|mount| {
        mount.path.starts_with("auth/") && AuthKind::parse(&mount.kind).is_some_and(has_check)
    });
    for (check, total, nouns) in [
        (Check::Logins, mounts.len(), "auth methods"),
        (Check::Identity, namespaces.len(), "namespaces"),
    ] {
        if total > ITEMS_MAX {
            report.add(Finding::manual(
                check,
                format!("only {ITEMS_MAX} of {total} {nouns} were checked"),
            ));
        }
    }
    let addresses: Vec<Url> = facts
        .nodes
        .iter()
        .flat_map(|node| node.client.addresses().cloned())
        .collect();
    let examine = async |session: &VaultSession| {
        let checks = mounts
            .iter()
            .take(ITEMS_MAX)
            .map(|mount| check_mount(session, mount));
        let mut findings: Vec<Finding> = stream::iter(checks).buffered(CONCURRENT_CHECKS).concat().await;
        let checks = provider_namespaces
            .iter()
            .take(ITEMS_MAX)
            .map(|path| check_group_ages(session, path));
        findings.extend(stream::iter(checks).buffered(CONCURRENT_CHECKS).concat().await);
        let checks = namespaces
            .iter()
            .take(ITEMS_MAX)
            .map(|path| check_namespace(session, client, path, &addresses));
        findings.extend(stream::iter(checks).buffered(CONCURRENT_CHECKS).concat().await);
        if has_cluster_settings {
            let checks = namespaces
                .iter()
                .take(ITEMS_MAX)
                .map(|path| super::import_blocks::check(session, path));
            findings.extend(stream::iter(checks).buffered(CONCURRENT_CHECKS).concat().await);
        }
        findings.extend(super::wide_rules::check(session).await);
        Ok(findings)
    };
    let findings = VaultSession::run(&NamespaceArgs::root(connection.clone()), format, examine).await;
    for finding in findings.unwrap_or_else(|error| vec![unknown(Check::Logins, "the auth methods", &error)]) {
        report.add(finding);
    }
}

fn has_check(kind: AuthKind) -> bool {
    match kind {
        AuthKind::Ldap | AuthKind::Aws => true,
        AuthKind::Userpass
        | AuthKind::Github
        | AuthKind::Approle
        | AuthKind::Kubernetes
        | AuthKind::Jwt
        | AuthKind::Oidc
        | AuthKind::Cert
        | AuthKind::Token => false,
    }
}

fn has_provider_users(kind: &str) -> bool {
    AuthKind::parse(kind).is_some_and(|kind| kind.traits().has_provider_users)
}

/// Names the auth methods of a namespace whose groups never expire.
async fn check_group_ages(session: &VaultSession, namespace: &str) -> Vec<Finding> {
    let child = Some(namespace).filter(|path| !path.is_empty());
    let types = Vec::from_iter(
        AuthKind::all()
            .map(AuthKind::name)
            .filter(|kind| has_provider_users(kind)),
    );
    let table = match session
        .find::<Value>(
            VaultRequest::read("sys/auth")
                .query("types", &types.join(","))
                .in_child_namespace(child),
        )
        .await
    {
        Ok(table) => table.unwrap_or_default(),
        Err(error) => return vec![unknown(Check::Logins, &full_path(namespace, "sys/auth"), &error)],
    };
    let option = session.namespace_option(child);
    let mut findings = Vec::new();
    for (path, mount) in table.as_object().into_iter().flatten() {
        if mount["type"].as_str().is_some_and(has_provider_users)
            && mount["config"]["group_max_age"].is_null()
        {
            let name = full_path(namespace, &format!("auth/{path}"));
            let message = format!(
                "the groups from {name} never expire, so a person who left one keeps its access through another login. \
                 Recommended: `conclave auth update {} --group-max-age login{option}`; people who have not logged in \
                 there since the upgrade must then log in again",
                shell_word(path.trim_end_matches('/'))
            );
            // A warning would fail `--production` after an upgrade.
            findings.push(Finding::manual(Check::Logins, message));
        }
    }
    findings
}

/// The auth methods, and the client of a node that can list them. Every namespace has the token auth method.
async fn list_mounts<'a>(
    facts: &'a ClusterFacts,
    report: &mut Report,
) -> Option<(&'a Client, Vec<MountDescription>)> {
    let is_selected =
        |kind: AuthKind| kind == AuthKind::Token || has_check(kind) || kind.traits().has_provider_users;
    let mut failure = None;
    for node in facts.unsealed() {
        match auth_mounts(&node.client, is_selected).await {
            Ok(mounts) => return Some((&node.client, mounts)),
            Err(error) if error.needs_newer_node() => {}
            Err(error) => failure = Some(error),
        }
    }
    // The checks before this one have already warned about the cause.
    let reason = format!("the auth methods cannot be listed: {}", failure?);
    report.add(Finding::skip(Check::Logins, &reason));
    None
}

async fn check_mount(session: &VaultSession, mount: &MountDescription) -> Vec<Finding> {
    let name = full_path(&mount.namespace, &mount.path);
    let namespace = Some(mount.namespace.as_str()).filter(|path| !path.is_empty());
    let read = |route: &str| {
        session.find::<Value>(
            VaultRequest::read(&format!("{}{route}", mount.path)).in_child_namespace(namespace),
        )
    };
    let findings = async {
        if mount.kind == "aws" {
            return Ok(vec![evaluate_aws(
                &name,
                &read("config/client").await?.unwrap_or_default(),
            )]);
        }
        let request = VaultRequest::write(&format!("{}check", mount.path), &json!({}));
        match session.send_quietly(request.in_child_namespace(namespace)).await {
            Err(
                CliError::Client(ClientError::Invalid(reason))
                | CliError::Rejected(_, ClientError::Invalid(reason)),
            ) => {
                let advice = "Write its configuration, or delete it with `conclave auth delete`.";
                Ok(vec![Finding::warn(
                    Check::Logins,
                    format!("{name}: {reason}"),
                    advice,
                )])
            }
            response => Ok(evaluate_ldap(&name, &response?.data()?)),
        }
    };
    findings
        .await
        .unwrap_or_else(|error| vec![unknown(Check::Logins, &name, &error)])
}

fn evaluate_aws(name: &str, config: &Value) -> Finding {
    match config["iam_server_id_header_value"].as_str().unwrap_or_default() {
        "" => Finding::warn(
            Check::Logins,
            format!(
                "{name} requires no server ID, so it accepts a request that was signed for any other server"
            ),
            "Have clients send one with --aws-server-id, and then write it as iam_server_id_header_value to its config/client.",
        ),
        _ => Finding::ok(Check::Logins, format!("{name} requires a server ID")),
    }
}

/// `result` is the response of the method's `check` route.
fn evaluate_ldap(name: &str, result: &Value) -> Vec<Finding> {
    let servers = result["servers"].as_array().map_or(&[][..], Vec::as_slice);
    let mut findings = Vec::new();
    for server in servers {
        let url = server["url"].as_str().unwrap_or_default();
        let mut warn = |problem: &str, advice: &str| {
            findings.push(Finding::warn(
                Check::Logins,
                format!("{name}: {url} {problem}"),
                advice,
            ));
        };
        if server["ok"] != true {
            warn(
                &format!(
                    "does not work: {}",
                    server["error"].as_str().unwrap_or("no reason was given")
                ),
                "Logins and renewals need one working server. Check the directory, the nodes' route to it, and the bind password.",
            );
        }
        if server["encrypted"] != true {
            warn(
                "gets passwords without TLS",
                "Use ldaps://, or set starttls=true.",
            );
        } else if server["verified"] != true {
            warn(
                "is not verified, so anyone on the network can pose as it and collect passwords",
                "Set insecure_tls=false, and certificate to the directory's CA.",
            );
        }
    }
    if findings.is_empty() {
        let message = format!(
            "{name}: {} reachable with verified TLS",
            counted(servers.len(), "server")
        );
        findings.push(Finding::ok(Check::Logins, message));
    }
    findings
}

/// Whether a role or a client uses a key, or that is unknown. The public key sets tell without a token.
async fn may_issue_tokens(client: &Client, namespace: &str) -> bool {
    let client = KeyedClient::of_cluster(client);
    let Some(client) = client.presenting("x-vault-namespace", namespace) else {
        return true;
    };
    for route in ["", "provider/default/"] {
        let response = client
            .get(&format!("/v1/identity/oidc/{route}.well-known/keys"))
            .await;
        match response.and_then(|response| response.expect::<Value>()) {
            Ok(set) if set["keys"].as_array().is_none_or(Vec::is_empty) => {}
            // An older node has no such route.
            Err(ClientError::NotFound(_) | ClientError::Denied(_)) => {}
            _ => return true,
        }
    }
    false
}

async fn check_namespace(
    session: &VaultSession,
    client: &Client,
    namespace: &str,
    addresses: &[Url],
) -> Vec<Finding> {
    if !may_issue_tokens(client, namespace).await {
        return Vec::new();
    }
    let name = full_path(namespace, "identity/oidc/");
    let find = |request: VaultRequest| {
        session.find::<Value>(request.in_child_namespace(Some(namespace).filter(|path| !path.is_empty())))
    };
    let findings = async {
        let keys = find(VaultRequest::list("identity/oidc/key"))
            .await?
            .unwrap_or_default();
        let Some(mut findings) = evaluate_keys(&name, &keys["key_info"], now_ms()) else {
            return Ok(Vec::new());
        };
        let config = find(VaultRequest::read("identity/oidc/config"))
            .await?
            .unwrap_or_default();
        let providers = find(VaultRequest::list("identity/oidc/provider"))
            .await?
            .unwrap_or_default();
        let providers = providers["key_info"].as_object().into_iter().flatten();
        let issuers = providers.map(|(_, provider)| &provider["issuer"]);
        let issuers = issuers
            .chain([&config["effective_issuer"]])
            .filter_map(Value::as_str);
        let bases: BTreeSet<&str> = issuers
            .map(|issuer| issuer.split("/v1/").next().unwrap_or(issuer))
            .collect();
        findings.extend(
            bases
                .into_iter()
                .map(|base| evaluate_issuer(&name, base, addresses)),
        );
        Ok(findings)
    };
    findings
        .await
        .unwrap_or_else(|error| vec![unknown(Check::Identity, &name, &error)])
}

/// `None` if no key has been generated.
fn evaluate_keys(name: &str, key_info: &Value, now_ms: u64) -> Option<Vec<Finding>> {
    let (mut findings, mut key_count) = (Vec::new(), 0);
    for (key, info) in key_info.as_object()? {
        let text = info["next_rotation_time"].as_str().unwrap_or_default();
        let Ok(due) = text.parse::<jiff::Timestamp>() else {
            continue;
        };
        key_count += 1;
        if u64::try_from(due.as_millisecond() + ROTATION_GRACE_MS).is_ok_and(|late_ms| late_ms < now_ms) {
            findings.push(Finding::warn(
                Check::Identity,
                format!("{name}key/{key} was due for rotation at {text}"),
                "It still signs. The leader's log has the cause; a write to the key's `rotate` route rotates it now.",
            ));
        }
    }
    if findings.is_empty() {
        let message = format!("{name}: {}, rotated on time", counted(key_count, "key"));
        findings.push(Finding::ok(Check::Identity, message));
    }
    (key_count > 0).then_some(findings)
}

/// Sends nothing to the issuer. `addresses` are those at which nodes have responded.
fn evaluate_issuer(name: &str, base: &str, addresses: &[Url]) -> Finding {
    let advice = "Write the address at which applications reach the cluster as `issuer` to identity/oidc/config or to the provider. \
                  They must then expect the new issuer.";
    let problem = match Url::parse(base) {
        Ok(url) if addresses.iter().any(|address| address.origin() == url.origin()) => {
            return Finding::ok(
                Check::Identity,
                format!("{name}: the issuer {base} reaches this cluster"),
            );
        }
        Ok(url) if is_local(&url) => "works at most on a node's own host",
        Ok(url) if url.scheme() == "https" => {
            let message = format!(
                "{name}: check that applications reach this cluster at the issuer {base}, and trust its certificate"
            );
            return Finding::manual(Check::Identity, message);
        }
        _ => "is not an https:// URL, which OpenID Connect requires",
    };
    Finding::warn(
        Check::Identity,
        format!("{name}: the issuer {base} {problem}"),
        advice,
    )
}

fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback() || address.is_unspecified())
}

/// A missing permission is not a fault of the cluster, and neither is a node that does not have the route yet.
pub(super) fn unknown(check: Check, name: &str, error: &CliError) -> Finding {
    let message = format!("{name} cannot be checked: {error}");
    match error.client_error() {
        Some(ClientError::Denied(_) | ClientError::NotFound(_)) => Finding::skip(check, &message),
        _ => Finding::warn(check, message, "Run `conclave doctor` again."),
    }
}

fn full_path(namespace: &str, path: &str) -> String {
    match namespace {
        "" => path.to_owned(),
        _ => format!("{namespace}/{path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(findings: impl IntoIterator<Item = Finding>) -> String {
        let mut report = Report::default();
        findings.into_iter().for_each(|finding| report.add(finding));
        report.lines(Check::Identity).join("\n")
    }

    #[test]
    fn a_rotation_is_overdue_after_a_grace_period() {
        let keys = json!({"default": {"next_rotation_time": ""}, "a": {"next_rotation_time": "1970-01-01T01:00:00Z"}});
        let at_minute = |minute: u64| text(evaluate_keys("", &keys, minute * 60_000).unwrap());
        assert!(at_minute(69).starts_with("Passed"));
        assert!(at_minute(71).starts_with("Warning") && at_minute(71).contains("key/a was due"));
        assert!(evaluate_keys("", &json!({"default": {"next_rotation_time": ""}}), 0).is_none());
    }

    #[test]
    fn only_an_issuer_that_was_reached_passes() {
        let addresses = ["https://node-1.example:8200".parse().unwrap()];
        for (base, outcome) in [
            ("https://node-1.example:8200", "Passed"),
            ("https://secrets.example", "Manual"),
            ("https://127.0.0.1:8200", "Warning"),
            ("https://[::]:8200", "Warning"),
            ("http://secrets.example", "Warning"),
            ("", "Warning"),
        ] {
            assert!(
                text([evaluate_issuer("", base, &addresses)]).starts_with(outcome),
                "{base}"
            );
        }
    }
}
