//! Compares every report with a naive computation over a random history. The expected results come from an
//! unfiltered listing of the audit log, the secrets' metadata, and real requests.

use super::{
    about_identity, about_secret,
    history::{History, NAMES, POLLER},
    rows,
};
use conclave_proto::{
    messages::AuditEntry,
    reports::{
        AccessRow, ConsumerRow, ExposureKind, ExposureRow, ReportRequest, SecretPermission, StaleFinding,
        StaleRow, ValueStatus,
    },
};
use conclave_testkit::{TIMEOUT, eventually, requests::audit};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

#[tokio::test]
async fn every_report_equals_a_naive_scan() {
    for seed in [1, 2] {
        eprintln!("seed {seed}");
        let history = History::generate(seed, 250).await;
        let mut log = audit(&history.cluster).await;
        log.retain(|entry| entry.outcome == "done");
        let apis: BTreeSet<_> = log.iter().filter_map(|entry| entry.api.as_deref()).collect();
        for api in ["setec", "vault", "crud", "scaleway", "tailscale"] {
            assert!(apis.contains(api), "the history has no request to {api}");
        }
        log.retain(|entry| entry.secret.is_some() && !["info", "list"].contains(&entry.action.as_str()));

        check_exposure(&history, &log).await;
        check_consumers(&history, &log).await;
        check_stale(&history, &log).await;
        // Last, because it sends more requests.
        check_access(&history).await;
    }
}

fn principal(entry: &AuditEntry) -> &str {
    entry.principal.as_deref().expect("a principal")
}

fn name(entry: &AuditEntry) -> &str {
    entry.secret.as_deref().expect("a secret")
}

/// The position of the token with this principal, if it is one of `ada`'s.
fn token_of(history: &History, principal: &str) -> Option<usize> {
    let mut tokens = history.tokens.iter();
    tokens.position(|token| principal.ends_with(&token.accessor))
}

/// Whether the principal is the token at `ancestor`, or descends from it.
fn descends_from(history: &History, principal: &str, ancestor: usize) -> bool {
    let mut chain = std::iter::successors(token_of(history, principal), |at| history.tokens[*at].parent);
    chain.any(|at| at == ancestor)
}

async fn check_exposure(history: &History, log: &[AuditEntry]) {
    let mut statuses = BTreeMap::new();
    for (name, version) in history.values.keys() {
        let status = naive_status(history, name, *version).await;
        statuses.insert((format!("secret/{name}"), *version), status);
    }
    let mut cases: Vec<(String, Vec<&AuditEntry>)> = Vec::new();
    let mut add = |identity: &str, is_member: &dyn Fn(&str) -> bool| {
        let entries = log.iter().filter(|entry| is_member(principal(entry)));
        cases.push((identity.to_owned(), entries.collect()));
    };
    add("user:ada", &|caller| token_of(history, caller).is_some());
    for (at, token) in history.tokens.iter().enumerate() {
        add(&token.accessor, &|caller| descends_from(history, caller, at));
    }
    let readers = log.iter().filter(|entry| entry.action == "get").map(principal);
    for reader in readers.collect::<BTreeSet<_>>() {
        match token_of(history, reader) {
            Some(at) => add(reader, &|caller| descends_from(history, caller, at)),
            None => add(reader, &|caller| caller == reader),
        }
    }
    for (identity, entries) in cases {
        let mut expected = BTreeMap::new();
        for entry in entries {
            let key = (
                format!("secret/{}", name(entry)),
                entry.action.clone(),
                entry.version,
            );
            let (count, last_ms) = expected.entry(key).or_insert((0, 0));
            (*count, *last_ms) = (*count + 1, entry.time_ms);
        }
        let mut reported = BTreeMap::new();
        for row in rows::<ExposureRow>(&history.cluster, &about_identity(&identity)).await {
            // Earlier reports compared fields, which is audited under the secret.
            let Some(path) = row.path.filter(|_| row.kind != ExposureKind::AuditRead) else {
                continue;
            };
            if row.kind == ExposureKind::Read {
                let status = statuses[&(path.clone(), row.version.expect("a version"))];
                assert_eq!(row.status, Some(status), "{identity}: {path} {:?}", row.version);
                let may_be_in_use = matches!(
                    status,
                    ValueStatus::Active | ValueStatus::SameValue | ValueStatus::Unknown
                );
                assert_eq!(row.must_rotate, may_be_in_use);
            }
            // A secret that was destroyed and created again has a row for each of its lives.
            let (count, last_ms) = reported.entry((path, row.action, row.version)).or_insert((0, 0));
            (*count, *last_ms) = (*count + row.count, row.last_ms.max(*last_ms));
        }
        assert_eq!(reported, expected, "{identity}");
    }

    let key = format!("key:{}", history.tailnet.key_id());
    let of_key = rows::<ExposureRow>(&history.cluster, &about_identity(&key)).await;
    let created = of_key.iter().filter(|row| {
        row.kind == ExposureKind::Credential && row.detail.as_ref().is_some_and(|key| key.starts_with("key:"))
    });
    assert_eq!(
        created.map(|row| row.count).sum::<u64>(),
        history.auth_keys_created,
        "{of_key:?}"
    );
}

async fn naive_status(history: &History, name: &str, version: u32) -> ValueStatus {
    let metadata = history.metadata(name).await.unwrap_or_default();
    let state = &metadata["versions"][version.to_string()];
    let active = history.active_version(name).await;
    let value_of = |version: u32| history.values[&(name.to_owned(), version)];
    let staged = history.staged_versions(name).await;
    if state["destroyed"] != false {
        match active.is_some() || !staged.is_empty() {
            true => ValueStatus::Unknown,
            false => ValueStatus::Destroyed,
        }
    } else if active == Some(version) {
        ValueStatus::Active
    } else if active.map(value_of) == Some(value_of(version)) {
        ValueStatus::SameValue
    } else if staged.iter().any(|staged| value_of(*staged) == value_of(version)) {
        ValueStatus::Unknown
    } else if state["deletion_time"] == "" {
        ValueStatus::Inactive
    } else {
        ValueStatus::Recoverable
    }
}

async fn check_consumers(history: &History, log: &[AuditEntry]) {
    // The tokens of her logins are one consumer.
    let consumer = |principal: &str| match token_of(history, principal) {
        Some(at) if history.tokens[at].parent.is_none() => "ada".to_owned(),
        _ => principal.to_owned(),
    };
    let mut by_token = BTreeMap::new();
    for entry in log.iter().filter(|entry| entry.action == "get") {
        let key = (format!("secret/{}", name(entry)), principal(entry));
        let reads = by_token.get(&key).map_or(0, |(_, reads, _)| *reads);
        by_token.insert(key, (entry.version, reads + 1, Some(entry.time_ms)));
    }
    let mut expected = BTreeMap::new();
    for ((path, principal), (version, reads, last_ms)) in by_token {
        let row = expected
            .entry((path, consumer(principal), version))
            .or_insert((0, None));
        *row = (row.0 + reads, row.1.max(last_ms));
    }
    for (name, version) in &history.polls {
        let key = (format!("secret/{name}"), POLLER.to_owned(), Some(*version));
        expected.insert(key, (0, None));
    }
    let all = rows::<ConsumerRow>(&history.cluster, &about_secret("s*")).await;
    assert_eq!(all.len(), expected.len(), "{all:?}");
    for row in &all {
        let key = (row.path.clone(), consumer(&row.principal), Some(row.version));
        let reported = (row.reads, row.last_read_ms);
        assert_eq!(expected.get(&key), Some(&reported), "{row:?}");
    }
    for name in NAMES {
        let mut of_secret = all.clone();
        of_secret.retain(|row| row.path == format!("secret/{name}"));
        let active = history.active_version(name).await;
        assert!(of_secret.iter().all(|row| row.active_version == active), "{name}");
        assert_eq!(
            rows::<ConsumerRow>(&history.cluster, &about_secret(name)).await,
            of_secret
        );
    }
}

async fn check_stale(history: &History, log: &[AuditEntry]) {
    history.root.put("idle", json!({ "n": 0 })).await;
    let metadata = json!({ "custom_metadata": { "rotate_every": "1s" } });
    history
        .root
        .post("secret/metadata/idle", metadata)
        .await
        .expect(204);
    let finding = |name: &str, finding: StaleFinding| (format!("secret/{name}"), finding.as_str());
    let mut expected = BTreeSet::from([
        finding("idle", StaleFinding::Unused),
        finding("idle", StaleFinding::RotationOverdue),
    ]);
    for secret in NAMES {
        let newest_first = log.iter().rev().filter(|entry| name(entry) == secret);
        let mut since_creation = newest_first.take_while(|entry| entry.action != "delete");
        let is_used = since_creation.any(|entry| entry.action == "get") || history.polls.contains_key(secret);
        if !is_used && history.metadata(secret).await.is_some() {
            expected.insert(finding(secret, StaleFinding::Unused));
        }
    }
    let mut request = ReportRequest::default();
    request.older_than_ms = Some(1);
    eventually("usage covers the newest secret", TIMEOUT, async || {
        let rows = rows::<StaleRow>(&history.cluster, &request).await;
        let reported: BTreeSet<_> = rows
            .into_iter()
            .map(|row| (row.path, row.finding.as_str()))
            .collect();
        match reported == expected {
            true => Ok(()),
            false => Err(format!("{reported:?} instead of {expected:?}")),
        }
    })
    .await;
}

async fn check_access(history: &History) {
    for name in NAMES {
        let reported = rows::<AccessRow>(&history.cluster, &about_secret(name)).await;
        let check = |who: &str, permission, status: u16| {
            let mut of_holder = reported.iter().filter(|row| row.who.ends_with(who));
            let is_reported = of_holder.any(|row| row.permissions.contains(&permission));
            assert_eq!(
                is_reported,
                status != 403,
                "{who} {permission:?} {name}: {reported:?}"
            );
        };
        for (who, app) in &history.apps {
            let requests = [
                (SecretPermission::Read, "get", json!({ "Name": name })),
                (
                    SecretPermission::Write,
                    "put",
                    json!({ "Name": name, "Value": "e30=" }),
                ),
                (SecretPermission::Delete, "delete", json!({ "Name": name })),
            ];
            for (permission, method, request) in requests {
                check(who, permission, app.json(method, request).await.status);
            }
        }
        let path = format!("secret/data/{name}");
        for token in &history.tokens {
            let (who, client) = (&token.accessor, &token.client);
            check(who, SecretPermission::Read, client.get(&path).await.status);
            let written = client.post(&path, json!({ "data": { "n": 0 } })).await;
            check(who, SecretPermission::Write, written.status);
            check(who, SecretPermission::Delete, client.delete(&path).await.status);
        }
    }
}
