//! The `access` report for a past time must equal the report of that time, or name what it cannot know.

use super::{about_secret, report, text};
use crate::services::audit_search::gaps::{back_up, restore};
use conclave_client::ClientError;
use conclave_proto::reports::{AccessRow, HolderKind};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, providers,
    setec::{Setec, send},
    signer::Signer,
    vault::Vault,
};
use conclave_types::time::format_time_ms;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const DAY_S: u32 = 24 * 60 * 60;

struct Site {
    cluster: TestCluster,
    root: Vault,
    /// The `id` of each entity and group, and the accessor of each auth method, by `$NAME`.
    ids: BTreeMap<String, String>,
}

/// What a report says.
#[derive(Debug, Default)]
struct Findings {
    /// Without tokens and grants.
    rows: BTreeSet<String>,
    /// The holders of the `unknown` rows and warnings, apart from those that every past time has.
    unknowns: BTreeSet<String>,
}

impl Site {
    async fn start() -> Self {
        let builder = TestCluster::builder()
            .nodes(1)
            .grant("cn:reader", &["get", "info"], &["*"]);
        let cluster = builder.start().await;
        let (root, ids) = (Vault::root(&cluster), BTreeMap::new());
        Self { cluster, root, ids }
    }

    /// Sends `PATH BODY`, or deletes `PATH`. `ALLOW(PATH CAPABILITY…)` is the body of a policy with one rule.
    async fn change(&mut self, line: &str) {
        let line = self
            .ids
            .iter()
            .fold(line.to_owned(), |line, (name, id)| line.replace(name, id));
        let Some((path, body)) = line.split_once(' ') else {
            let response = self.root.delete(&line).await;
            return assert!(response.status < 300, "{line}: {}", response.text());
        };
        let body: Value = match body
            .strip_prefix("ALLOW(")
            .and_then(|rule| rule.strip_suffix(')'))
        {
            Some(rule) => {
                let words: Vec<&str> = rule.split(' ').collect();
                json!({"policy": format!("path {:?} {{ capabilities = {:?} }}", words[0], &words[1..])})
            }
            None => serde_json::from_str(body).expect("JSON"),
        };
        let response = match path.strip_prefix("native/") {
            Some(route) => {
                let client = Setec::administrator(&self.cluster);
                let request = client.bare_request(Method::POST, &format!("/conclave/v1/{route}"));
                send(
                    request
                        .header("content-type", "application/json")
                        .body(body.to_string()),
                )
                .await
            }
            None => self.root.post(path, body.clone()).await,
        };
        assert!(response.status < 300, "{line}: {}", response.text());
        if matches!(path, "identity/entity" | "identity/group") {
            let id = text(&response.json()["data"]["id"]).to_owned();
            self.ids.insert(format!("${}", text(&body["name"])), id);
        } else if let Some(name) = path.strip_prefix("sys/auth/").filter(|name| !name.contains('/')) {
            let mount = self.root.get(path).await.expect(200).json();
            self.ids
                .insert(format!("${name}"), text(&mount["data"]["accessor"]).to_owned());
        }
    }

    async fn changes(&mut self, lines: &str) {
        for line in lines.trim().lines() {
            self.change(line.trim()).await;
        }
    }

    /// A time after every change so far, and no later than the next.
    async fn mark_ms(&self) -> u64 {
        let (client, request) = (self.cluster.client(), about_secret("none/*"));
        let now_ms = async || report::<AccessRow>(&client, &request).await.1.time_ms;
        let start_ms = now_ms().await;
        eventually("the time advances", TIMEOUT, async || {
            Some(now_ms().await)
                .filter(|time_ms| *time_ms > start_ms)
                .ok_or("it stands still".to_owned())
        })
        .await
    }

    async fn findings(&self, secret: &str, time_ms: Option<u64>) -> Findings {
        let mut request = about_secret(secret);
        request.selection.until_ms = time_ms;
        let (rows, summary) = report::<AccessRow>(&self.cluster.client(), &request).await;
        let warnings = summary
            .notices
            .iter()
            .filter_map(|notice| notice.strip_prefix("WARNING: INCOMPLETE. "));
        let warned = warnings.filter_map(|warning| Some(warning.split_once(": ")?.0.to_owned()));
        let mut findings = Findings {
            unknowns: warned.collect(),
            ..Findings::default()
        };
        for mut row in rows {
            match row.kind {
                HolderKind::Unknown if row.who.ends_with('*') => {}
                HolderKind::Unknown => drop(findings.unknowns.insert(row.who)),
                HolderKind::Policy | HolderKind::Role | HolderKind::Group | HolderKind::Entity => {
                    // It is today's name.
                    row.printed_name = None;
                    findings.rows.insert(json!(row).to_string());
                }
                _ => assert_eq!(time_ms, None, "a past report has {row:?}"),
            }
        }
        findings
    }

    /// Makes each change, which must alter a report. Afterwards, every time in between must still have its reports.
    async fn assert_reconstructed(&mut self, secrets: &[&str], lines: &str) {
        let mut moments: Vec<(&str, u64, Vec<BTreeSet<String>>)> = Vec::new();
        for line in ["the start"]
            .into_iter()
            .chain(lines.trim().lines().map(str::trim))
        {
            if !moments.is_empty() {
                self.changes(&line.replace(" && ", "\n")).await;
            }
            let mut reports = Vec::new();
            for secret in secrets {
                reports.push(self.findings(secret, None).await.rows);
            }
            assert!(
                moments.last().is_none_or(|(.., last)| *last != reports),
                "{line} changes nothing"
            );
            moments.push((line, self.mark_ms().await, reports));
        }
        for (line, time_ms, reports) in moments {
            for (secret, rows) in secrets.iter().zip(reports) {
                let past = self.findings(secret, Some(time_ms)).await;
                assert_eq!(
                    (past.rows, past.unknowns),
                    (rows, BTreeSet::new()),
                    "{secret} after {line}"
                );
            }
        }
    }
}

impl Findings {
    #[track_caller]
    fn assert(&self, row_part: Option<&str>, unknowns: &[&str]) {
        let has_rows = row_part.map_or(self.rows.is_empty(), |part| {
            self.rows.iter().any(|row| row.contains(part))
        });
        assert!(has_rows && self.unknowns.iter().eq(unknowns), "{self:#?}");
    }
}

#[tokio::test]
async fn past_policies_groups_and_people_are_reconstructed() {
    let mut site = Site::start().await;
    site.changes(
        r#"
        secret/data/ada/db {"data": {"a": "b"}}
        sys/auth/userpass {"type": "userpass"}
        identity/entity {"name": "ada"}
        identity/entity {"name": "bob"}
    "#,
    )
    .await;
    site.assert_reconstructed(&["ada/db"], r#"
        sys/policies/acl/web ALLOW(secret/data/* read)
        identity/group {"name": "staff", "policies": ["web"], "member_entity_ids": ["$ada"]}
        identity/group {"name": "ops", "member_entity_ids": ["$bob"]} && identity/group/id/$staff {"member_group_ids": ["$ops"]}
        identity/group/id/$staff {"name": "everyone", "member_entity_ids": []}
        identity/group/id/$staff {"member_entity_ids": ["$ada"]}
        auth/userpass/users/ada {"password": "a"} && identity/entity-alias {"name": "ada", "canonical_id": "$ada", "mount_accessor": "$userpass"}
        sys/policies/acl/own ALLOW(secret/data/{{identity.entity.name}}/* update) && identity/entity/id/$ada {"policies": ["own"]}
        identity/entity/id/$ada {"name": "eve"}
        identity/entity/id/$bob {"disabled": true}
        identity/entity/id/$bob {"disabled": false}
        sys/policies/acl/default ALLOW(secret/metadata/* delete)
        identity/entity/merge {"from_entity_ids": ["$bob"], "to_entity_id": "$ada"}
        sys/policies/acl/web ALLOW(secret/data/* deny)
        sys/policies/acl/web ALLOW(secret/data/ada/* read update)
        identity/group/id/$ops
        identity/entity/id/$ada
        sys/policies/acl/web
    "#).await;
}

#[tokio::test]
async fn past_users_roles_and_mappings_are_reconstructed() {
    let mut site = Site::start().await;
    site.changes(
        r#"
        secret/data/db {"data": {"a": "b"}}
        sys/policies/acl/web ALLOW(secret/data/* read)
        sys/policies/acl/purge ALLOW(secret/metadata/* delete)
        sys/auth/userpass {"type": "userpass"}
        sys/auth/approle {"type": "approle"}
        sys/auth/github {"type": "github"}
        sys/auth/ldap {"type": "ldap"}
    "#,
    )
    .await;
    site.assert_reconstructed(&["db"], r#"
        auth/userpass/users/ada {"password": "a", "token_policies": "web", "token_num_uses": 3}
        auth/userpass/users/ada {"token_policies": "purge"}
        auth/approle/role/ci {"token_policies": "web", "secret_id_bound_cidrs": "10.0.0.0/8", "token_bound_cidrs": "10.0.0.1"}
        auth/token/roles/job {"allowed_policies_glob": "*", "disallowed_policies": "purge"}
        auth/token/roles/job {"allowed_policies": "web,purge", "disallowed_policies": []}
        auth/github/map/teams/devs {"value": "web, other"}
        auth/github/map/users/ada {"value": "web"}
        auth/github/config {"organization": "acme", "organization_id": 1, "token_policies": "purge"}
        auth/github/config {"organization": "acme", "organization_id": 1, "token_policies": []}
        auth/github/map/teams/devs
        auth/ldap/groups/devs {"policies": "web"}
        auth/ldap/users/ada {"policies": "purge"}
        auth/ldap/groups/devs {"policies": "purge"} && auth/ldap/users/ada
        sys/remount {"from": "auth/approle", "to": "auth/machines"}
        auth/machines/role/ci
        auth/token/roles/job
        auth/userpass/users/ada
    "#).await;
}

#[tokio::test]
async fn past_secrets_mounts_and_namespaces_are_reconstructed() {
    let mut site = Site::start().await;
    site.changes(
        r#"
        sys/policies/acl/creator ALLOW(secret/data/* create)
        sys/policies/acl/mounts ALLOW(eu/kv/* read)
        sys/namespaces/eu {}
        eu/sys/mounts/kv {"type": "kv"}
        eu/sys/policies/acl/new ALLOW(new/data/db read)
        eu/kv/db {"a": "b"}
        sys/policies/acl/reader ALLOW(secret/data/* read)
    "#,
    )
    .await;
    site.assert_reconstructed(
        &["app/db", "app/*", "eu/kv//db"],
        r#"
        secret/data/app/db {"data": {"a": "b"}}
        secret/data/app/mail {"data": {"a": "b"}}
        native/store/move {"secret": "app/mail", "to": "app/smtp"}
        secret/metadata/app/db
        eu/sys/remount {"from": "kv", "to": "new"}
        eu/sys/mounts/new/tune {"options": {"version": "2"}}
        eu/sys/mounts/new
        native/mounts/restore {"mount": "eu/new/"}
        sys/namespaces/eu
        native/namespaces/restore {"namespace": "eu"}
        sys/remount {"from": "secret", "to": "old"}
        sys/remount {"from": "old", "to": "secret"}
    "#,
    )
    .await;
}

#[tokio::test]
async fn deleted_mounts_and_keys_are_named_as_unknown() {
    let mut site = Site::start().await;
    let start_ms = Some(site.mark_ms().await);
    site.changes(
        r#"
        secret/data/old {"data": {"a": "b"}}
        sys/policies/acl/all ALLOW(* read)
        sys/mounts/kv {"type": "kv"}
        kv/db {"a": "b"}
        sys/namespaces/eu {}
        eu/sys/mounts/kv {"type": "kv"}
        eu/kv/db {"a": "b"}
        sys/mounts/transit {"type": "transit"}
        transit/keys/orders {}
        sys/auth/approle {"type": "approle"}
        auth/approle/role/ci {"token_policies": "all"}
    "#,
    )
    .await;
    let time_ms = Some(site.mark_ms().await);
    site.changes("sys/auth/approle \n sys/mounts/kv \n sys/namespaces/eu")
        .await;
    site.findings("kv//db", time_ms)
        .await
        .assert(Some("role:ci"), &["auth/approle/", "history:mount"]);
    site.findings("eu/kv//db", time_ms)
        .await
        .assert(None, &["history:namespace"]);
    site.findings("transit/orders", time_ms)
        .await
        .assert(None, &["history:key"]);
    site.findings("eu/kv//db", start_ms).await.assert(None, &[]);

    site.change(r#"native/store/move {"secret": "old", "to": "new"}"#)
        .await;
    let mut request = about_secret("new");
    request.selection.until_ms = time_ms;
    let (_, summary) = report::<AccessRow>(&site.cluster.client(), &request).await;
    assert!(
        summary
            .notices
            .concat()
            .contains("secret/old was moved to secret/new later"),
        "{summary:?}"
    );
    request.selection.secret = Some("eu/kv//db".to_owned());
    let (rows, _) = report::<AccessRow>(&site.cluster.client(), &request).await;
    assert_eq!(
        BTreeSet::from_iter(rows.iter().map(|row| row.path.as_str())),
        ["eu/kv/db"].into()
    );
}

#[tokio::test]
async fn a_moved_secret_is_traced_to_its_name_of_that_time() {
    let mut site = Site::start().await;
    site.changes(
        r#"
        secret/data/first {"data": {"a": "b"}}
        native/store/move {"secret": "first", "to": "second"}
    "#,
    )
    .await;
    let time_ms = Some(site.mark_ms().await);
    site.changes(
        r#"
        native/store/move {"secret": "second", "to": "third"}
        native/store/move {"secret": "third", "to": "app/last"}
        secret/data/young {"data": {"a": "b"}}
        native/store/move {"secret": "young", "to": "app/young"}
    "#,
    )
    .await;
    for secret in ["app/last", "app/*"] {
        let mut request = about_secret(secret);
        request.selection.until_ms = time_ms;
        let (_, summary) = report::<AccessRow>(&site.cluster.client(), &request).await;
        let notices = summary.notices.concat();
        assert!(
            notices.contains("secret/second was moved to secret/app/last later")
                && notices.matches("was moved to").count() == 1,
            "{notices}"
        );
    }
}

#[tokio::test]
async fn what_logins_reported_is_reconstructed_or_unknown() {
    let (mut site, signer) = (Site::start().await, Signer::rsa("one"));
    site.changes(&format!(r#"
        secret/data/red/db {{"data": {{"a": "b"}}}}
        sys/auth/jwt {{"type": "jwt"}}
        auth/jwt/config {}
        auth/jwt/role/web {}
        sys/policies/acl/web ALLOW(secret/data/* read)
        identity/group {{"name": "devs", "type": "external", "policies": ["web"]}}
        identity/group-alias {{"name": "devs", "canonical_id": "$devs", "mount_accessor": "$jwt"}}"#,
        json!({"jwt_validation_pubkeys": [signer.pem()]}),
        json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "groups_claim": "groups", "claim_mappings": {"team": "team"}}),
    )).await;
    let root = site.root.clone();
    let log_in = async |groups: &[&str], team: &str| {
        let mut claims = providers::claims();
        (claims["groups"], claims["team"]) = (json!(groups), json!(team));
        providers::login(&root, "jwt", &signer.sign(&claims))
            .await
            .expect(200);
    };
    log_in(&["devs"], "red").await;
    let (rows, time_ms) = (
        site.findings("red/db", None).await.rows,
        Some(site.mark_ms().await),
    );
    assert!(rows.iter().any(|row| row.contains("entity:")), "{rows:?}");
    assert_eq!(site.findings("red/db", time_ms).await.rows, rows);

    site.change(
        "sys/policies/acl/web ALLOW(secret/data/{{identity.entity.aliases.$jwt.metadata.team}}/* read)",
    )
    .await;
    let templated_ms = Some(site.mark_ms().await);
    site.findings("red/db", templated_ms)
        .await
        .assert(Some("entity:"), &[]);
    log_in(&[], "blue").await;
    site.findings("red/db", time_ms)
        .await
        .assert(Some("unknown: whether its external groups"), &[]);
    site.findings("red/db", templated_ms)
        .await
        .assert(None, &["policy:web"]);
    site.findings("blue/db", templated_ms)
        .await
        .assert(Some("whether its login had the metadata"), &["policy:web"]);
}

#[tokio::test]
async fn expiries_apply_at_their_time_and_gaps_are_named() {
    let mut site = Site::start().await;
    site.changes(
        r#"
        secret/data/db {"data": {"a": "b"}}
        sys/policies/acl/brief {"policy": "path \"secret/*\" { capabilities = [\"read\"] }", "ttl": "1h"}
    "#,
    )
    .await;
    let first_ms = Some(site.mark_ms().await);
    site.change("sys/policies/acl/other ALLOW(other/* read)").await;
    let backup = back_up(&site.cluster);
    site.change("sys/policies/acl/lost ALLOW(secret/* read)").await;
    let lost_ms = Some(site.mark_ms().await);
    restore(&mut site.cluster, &backup).await;
    site.findings("db", lost_ms)
        .await
        .assert(None, &["history:restore"]);

    site.cluster.advance_clock_s(2 * 3_600).await;
    let expired_ms = Some(site.mark_ms().await);
    site.findings("db", first_ms)
        .await
        .assert(Some("policy:brief"), &[]);
    site.changes("sys/policies/acl/brief \n sys/policies/acl/web ALLOW(secret/* read)")
        .await;
    site.findings("db", first_ms)
        .await
        .assert(Some("policy:brief"), &[]);
    site.findings("db", expired_ms).await.assert(None, &[]);

    site.change(r#"native/history/retention {"keep_days": 1}"#).await;
    site.cluster.advance_clock_s(2 * DAY_S).await;
    site.change("sys/policies/acl/new ALLOW(secret/* read)").await;
    site.findings("db", expired_ms)
        .await
        .assert(None, &["history:age"]);
    site.findings("db", Some(site.mark_ms().await))
        .await
        .assert(Some("policy:web"), &[]);
}

#[tokio::test]
async fn the_cli_takes_a_time_and_shows_no_credential_of_today() {
    let mut site = Site::start().await;
    site.changes(
        r#"
        secret/data/db {"data": {"a": "b"}}
        sys/policies/acl/web ALLOW(secret/data/* read)
    "#,
    )
    .await;
    let time = format_time_ms(site.mark_ms().await);
    site.change("sys/policies/acl/web").await;
    let cluster = &site.cluster;
    let output = cluster.run(&["report", "access", "db", "--at", &time]);
    assert!(output.status.success(), "{output:?}");
    let (rows, notices) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(
        rows.contains("policy:web") && !rows.contains("cn:reader"),
        "{rows}"
    );
    assert!(notices.contains(&format!("Access at {time}")), "{notices}");
    let rows = cluster.succeed(&["report", "access", "db", "--at", &time, "--json"]);
    let rows = rows
        .lines()
        .map(|line| serde_json::from_str::<AccessRow>(line).expect("a row"));
    let unknowns: Vec<_> = rows
        .filter(|row| row.kind == HolderKind::Unknown)
        .map(|row| row.who)
        .collect();
    assert_eq!(unknowns, ["token:*", "key:*", "device:*", "*"]);
    assert!(cluster.succeed(&["audit", "list"]).contains("report access"));

    let output = cluster.run(&["report", "access", "db", "--at", "2999-01-01"]);
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("in the future"),
        "{output:?}"
    );

    let mut request = about_secret("db");
    request.selection.until_ms = Some(1);
    let reader = cluster.client_as(Some(&cluster.identity("cn:reader")));
    let error = reader.report::<AccessRow>(&request).await.err();
    assert!(matches!(error, Some(ClientError::Denied(_))), "{error:?}");
}
