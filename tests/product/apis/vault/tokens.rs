//! Tokens. On every node a token can do what its policies allow, and nothing once its revocation is
//! acknowledged.

use conclave_testkit::{TIMEOUT, TestCluster, eventually, setec::send, vault::Vault};
use futures::{
    StreamExt,
    future::{join, join_all},
    stream,
};
use serde_json::{Value, json};
use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

const APP: &str = r#"
    path "secret/data/app/*" { capabilities = ["read"] }
    path "secret/data/new/*" { capabilities = ["create"] }
    path "secret/data/old/*" { capabilities = ["update"] }
"#;

#[tokio::test]
async fn a_token_has_its_policies_until_it_is_revoked() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", APP).await;
    for name in ["app/db", "other", "old/there"] {
        root.put(name, json!({"a": "b"})).await;
    }

    // The requests of `vault token create -policy=app` and `vault kv get`.
    let (app, accessor) = root
        .create_token(json!({"policies": ["app"], "display_name": "ci", "ttl": "1h"}))
        .await;
    for node in 0..cluster.len() {
        let app = app.at(node);
        let mount = app.get("sys/internal/ui/mounts/secret/app/db").await.expect(200);
        assert_eq!(mount.json()["data"]["options"]["version"], "2");
        assert_eq!(app.fields("app/db").await, (json!({"a": "b"}), 1));
        for (method, path) in [
            ("GET", "secret/data/other"),
            ("DELETE", "secret/data/app/db"),
            ("GET", "secret/metadata/app/db"),
            ("LIST", "secret/metadata/app"),
            ("GET", "secret/config"),
            ("LIST", "auth/token/accessors"),
            // A missing path looks the same as a denied one.
            ("GET", "nowhere/at/all"),
            ("GET", "auth/token/create"),
        ] {
            let refused = send(app.request(method, path)).await.expect(403);
            assert!(refused.text().contains("permission denied"), "{method} {path}");
        }
        // `create` does not imply `update`.
        let data = json!({"data": {"c": "d"}});
        let new = format!("secret/data/new/{node}");
        app.post(&new, data.clone()).await.expect(200);
        app.post(&new, data.clone()).await.expect(403);
        app.post("secret/data/old/there", data.clone()).await.expect(200);
        app.post("secret/data/old/nowhere", data).await.expect(403);
    }
    root.get("nowhere/at/all").await.expect(404);

    // A policy applies on every node as soon as it is written.
    for node in 0..cluster.len() {
        root.at(node)
            .write_policy("app", r#"path "secret/data/other" { capabilities = ["read"] }"#)
            .await;
        for other in 0..cluster.len() {
            app.at(other).get("secret/data/other").await.expect(200);
            app.at(other).get("secret/data/app/db").await.expect(403);
        }
        root.at(node).write_policy("app", APP).await;
        for other in 0..cluster.len() {
            app.at(other).get("secret/data/app/db").await.expect(200);
            app.at(other).get("secret/data/other").await.expect(403);
        }
    }

    // The token survives a failover, and a later revocation applies on every node.
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    cluster.wait_for_new_leader(leader).await;
    let left: Vec<usize> = (0..cluster.len()).filter(|node| *node != leader).collect();
    for revoking in &left {
        let (short, _) = root
            .at(*revoking)
            .create_token(json!({"policies": ["app"]}))
            .await;
        let short = root.with(short.token());
        for node in &left {
            short.at(*node).get("secret/data/app/db").await.expect(200);
        }
        root.at(*revoking)
            .post("auth/token/revoke", json!({"token": short.token()}))
            .await
            .expect(204);
        for node in &left {
            for path in [
                "secret/data/app/db",
                "auth/token/lookup-self",
                "sys/internal/ui/mounts",
            ] {
                short.at(*node).get(path).await.expect(403);
            }
        }
    }
    let by_accessor = json!({ "accessor": accessor });
    root.at(left[0])
        .post("auth/token/revoke-accessor", by_accessor)
        .await
        .expect(204);
    app.at(left[1]).get("secret/data/app/db").await.expect(403);

    // Audit entries identify the token by its accessor. Neither they nor the logs contain the token.
    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(log.contains(&format!("token:token-ci/{accessor}")), "{log}");
    assert!(!log.contains(app.token()) && !cluster.logs().contains(app.token()));
}

#[tokio::test]
async fn revocation_stops_concurrent_readers_at_every_node() {
    const READERS: usize = 9;
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", APP).await;
    root.put("app/db", json!({"a": "b"})).await;
    for revoking in 0..cluster.len() {
        let (app, _) = root.create_token(json!({"policies": ["app"]})).await;
        let revoked = AtomicBool::new(false);
        let reading = AtomicUsize::new(0);
        let read = async |node: usize| {
            let app = app.at(node);
            let mut before = 0;
            loop {
                let is_revoked = revoked.load(Ordering::SeqCst);
                match app.get("secret/data/app/db").await.status {
                    200 if !is_revoked => {
                        if before == 0 {
                            reading.fetch_add(1, Ordering::SeqCst);
                        }
                        before += 1;
                    }
                    403 if is_revoked => return before,
                    403 => {}
                    status => panic!("{status} although revoked: {is_revoked}"),
                }
            }
        };
        let revoke = async {
            eventually("every reader has read once", TIMEOUT, async || {
                match reading.load(Ordering::SeqCst) {
                    READERS => Ok(()),
                    readers => Err(format!("{readers} have")),
                }
            })
            .await;
            let token = json!({"token": app.token()});
            root.at(revoking)
                .post("auth/token/revoke", token)
                .await
                .expect(204);
            revoked.store(true, Ordering::SeqCst);
        };
        let (before, ()) = join(join_all((0..READERS).map(|reader| read(reader % 3))), revoke).await;
        assert!(before.iter().all(|reads| *reads > 0), "{before:?}");
    }
}

#[tokio::test]
async fn an_administrator_creates_the_first_token_of_a_production_cluster() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:operator", &["operate"], &[])
        .start()
        .await;
    // `operate` alone cannot get a root token, which could read secrets.
    let operator = cluster.identity("uri:operator");
    let mut command = cluster.command_as(Some(&operator));
    let refused = command.args(["vault", "root-token"]).output().expect("it runs");
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    let root_token = cluster.succeed(&["vault", "root-token"]);
    let root = Vault::with_token(&cluster, root_token.trim());
    root.put("a", json!({"b": "c"})).await;
    let lookup = root.get("auth/token/lookup-self").await.expect(200).json();
    assert_eq!(lookup["data"]["policies"], json!(["root"]));
    assert_eq!(
        (&lookup["data"]["ttl"], &lookup["data"]["expire_time"]),
        (&json!(0), &json!(null))
    );
    // Its children are revoked with it, even those without an expiry.
    let (child, _) = root.create_token(json!({})).await;
    let (orphan, _) = root.create_token(json!({"no_parent": true, "ttl": "1h"})).await;
    assert_eq!(child.fields("a").await.1, 1);
    root.post("auth/token/revoke-self", json!({})).await.expect(204);
    for (token, status) in [(&root, 403), (&child, 403), (&orphan, 200)] {
        assert_eq!(token.get("secret/data/a").await.status, status);
    }
    let log = cluster.succeed(&["--json", "audit", "list"]);
    assert!(log.contains("vault root-token") && !log.contains(root_token.trim()));
}

#[tokio::test]
async fn revoking_a_token_revokes_its_children() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let maker = r#"
        path "auth/token/*" { capabilities = ["create", "update", "sudo"] }
        path "secret/data/*" { capabilities = ["read"] }"#;
    root.write_policy("maker", maker).await;
    root.put("a", json!({"b": "c"})).await;
    let reads = async |token: &Vault| token.get("secret/data/a").await.status;

    let (parent, _) = root.create_token(json!({"policies": ["maker"]})).await;
    let (child, _) = parent.create_token(json!({})).await;
    let (grandchild, _) = child.create_token(json!({"ttl": "2h", "num_uses": 9})).await;
    let (orphan, _) = child.create_token(json!({"no_parent": true})).await;
    let alone = child.post("auth/token/create-orphan", json!({})).await;
    let alone = alone.expect(200).json()["auth"].clone();
    assert_eq!(alone["orphan"], true);
    let alone = root.with(alone["client_token"].as_str().expect("a token"));
    for token in [&parent, &child, &grandchild, &orphan, &alone] {
        assert_eq!(reads(token).await, 200);
    }
    // `revoke-orphan` keeps the token's children valid.
    root.post("auth/token/revoke-orphan", json!({"token": child.token()}))
        .await
        .expect(204);
    assert_eq!((reads(&child).await, reads(&grandchild).await), (403, 200));

    let (below, _) = parent.create_token(json!({})).await;
    let (deeper, _) = below.create_token(json!({})).await;
    parent.post("auth/token/revoke-self", json!({})).await.expect(204);
    for (token, status) in [
        (&parent, 403),
        (&below, 403),
        (&deeper, 403),
        (&grandchild, 200),
        (&orphan, 200),
        (&alone, 200),
    ] {
        assert_eq!(reads(token).await, status);
    }
}

#[tokio::test]
async fn num_uses_is_exact_under_concurrent_requests() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", APP).await;
    root.put("app/db", json!({"a": "b"})).await;
    let (counted, _) = root
        .create_token(json!({"policies": ["app"], "num_uses": 5}))
        .await;
    // A denied request does not consume a use.
    counted.get("secret/data/other").await.expect(403);
    let reads = (0..100).map(|_| counted.get("secret/data/app/db"));
    let statuses: Vec<u16> = join_all(reads)
        .await
        .iter()
        .map(|response| response.status)
        .collect();
    let won = statuses.iter().filter(|status| **status == 200).count();
    assert_eq!(won, 5, "{statuses:?}");
    assert!(
        statuses.iter().all(|status| [200, 403].contains(status)),
        "{statuses:?}"
    );

    let (twice, _) = root
        .create_token(json!({"policies": ["app"], "num_uses": 2}))
        .await;
    let lookup = twice.get("auth/token/lookup-self").await.expect(200).json();
    assert_eq!(lookup["data"]["num_uses"], 1);
    // The last use is enough for the whole request.
    twice.get("secret/data/app/db").await.expect(200);
    twice.get("auth/token/lookup-self").await.expect(403);
}

#[tokio::test]
async fn tokens_are_shown_and_renewed_as_openbao_does_it() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let body = json!({"policies": ["app"], "ttl": "1h", "meta": {"team": "a"}, "num_uses": 0});
    let creation = root.post("auth/token/create", body).await.expect(200).json();
    assert_eq!(creation["warnings"], json!(["Policy \"app\" does not exist"]));
    let auth = &creation["auth"];
    for (field, value) in [
        ("policies", json!(["app", "default"])),
        ("token_policies", json!(["app", "default"])),
        ("metadata", json!({"team": "a"})),
        ("lease_duration", json!(3600)),
        ("renewable", json!(true)),
        ("token_type", json!("service")),
        ("orphan", json!(false)),
    ] {
        assert_eq!(auth[field], value, "{field}");
    }
    let (token, accessor) = (auth["client_token"].as_str().unwrap(), auth["accessor"].clone());
    assert!(token.starts_with("s.") && token.len() == 26);
    let holder = root.with(token);

    let data = |response: Value| response["data"].clone();
    let own = data(holder.get("auth/token/lookup-self").await.expect(200).json());
    assert_eq!((&own["id"], &own["accessor"]), (&json!(token), &accessor));
    assert_eq!(
        (&own["display_name"], &own["path"]),
        (&json!("token"), &json!("auth/token/create"))
    );
    assert!(
        own["ttl"]
            .as_u64()
            .is_some_and(|ttl| (3_480..=3_600).contains(&ttl))
    );
    let by_accessor = json!({ "accessor": accessor });
    let lookup = root.post("auth/token/lookup-accessor", by_accessor.clone()).await;
    assert_eq!(data(lookup.expect(200).json())["id"], "");
    let by_token = json!({ "token": token });
    let lookup = root.post("auth/token/lookup", by_token.clone()).await;
    assert_eq!(data(lookup.expect(200).json())["meta"], json!({"team": "a"}));
    let listed = send(root.request("LIST", "auth/token/accessors"))
        .await
        .expect(200)
        .json();
    assert_eq!(listed["data"]["keys"], json!([accessor]));

    for (holder, path, body, seconds) in [
        (
            &holder,
            "auth/token/renew-self",
            json!({"increment": "2h"}),
            7_200,
        ),
        (
            &root,
            "auth/token/renew",
            json!({"token": token, "increment": 60}),
            60,
        ),
        // Without an increment, the last one applies again.
        (&root, "auth/token/renew-accessor", by_accessor, 60),
    ] {
        let renewed = holder.post(path, body).await.expect(200).json();
        assert_eq!(renewed["auth"]["lease_duration"], seconds, "{path}");
    }
    // Longer than the maximum TTL.
    let far = json!({"token": token, "increment": "9999h"});
    let renewed = root.post("auth/token/renew", far).await.expect(200).json();
    assert!(
        renewed["auth"]["lease_duration"]
            .as_u64()
            .is_some_and(|left| left <= 768 * 3_600)
    );
    assert!(
        renewed["warnings"][0]
            .as_str()
            .is_some_and(|warning| warning.contains("exceeded the effective max_ttl"))
    );
}

#[tokio::test]
async fn invalid_token_requests_are_rejected_with_the_reason() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", APP).await;
    for (body, named) in [
        (json!({"ttl": "-1"}), "ttl"),
        (json!({"ttl": "9999999h"}), "ttl"),
        (json!({"ttl": "long"}), "ttl"),
        (json!({"policies": {"app": true}}), "policies"),
        (json!({"num_uses": -1}), "num_uses"),
        (json!({"meta": ["a"]}), "meta"),
        (json!({"type": "batch"}), "type"),
    ] {
        let refused = root.post("auth/token/create", body.clone()).await.expect(400);
        assert!(
            refused.json()["errors"][0].as_str().unwrap().starts_with(named),
            "{body}"
        );
    }
    let unknown = json!({"token": "s.nobodyhasthis", "accessor": "nobodyhasthis"});
    for (path, status, expected) in [
        ("lookup", 403, "bad token"),
        ("lookup-accessor", 400, "invalid accessor"),
        ("renew", 400, "token not found"),
        ("renew-accessor", 400, "invalid accessor"),
        ("revoke", 204, ""),
        ("revoke-accessor", 200, "No token found with this accessor"),
        ("revoke-orphan", 400, "token to revoke not found"),
    ] {
        let response = root.post(&format!("auth/token/{path}"), unknown.clone()).await;
        assert!(
            response.status == status && response.text().contains(expected),
            "{path}: {}",
            response.text()
        );
    }
    for (path, expected) in [
        ("renew", "missing token ID"),
        ("revoke", "missing token ID"),
        ("revoke-orphan", "missing token ID"),
        ("lookup-accessor", "missing accessor"),
        ("renew-self", "lease is not renewable"),
        ("revoke-self", "cannot be revoked"),
    ] {
        let response = root
            .post(&format!("auth/token/{path}"), json!({}))
            .await
            .expect(400);
        assert!(response.text().contains(expected), "{path}: {}", response.text());
    }

    // A token cannot grant policies that it lacks, unless it has `sudo`.
    let (app, _) = root.create_token(json!({"policies": ["app"]})).await;
    app.post("auth/token/create", json!({})).await.expect(403);
    let maker = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    root.write_policy("maker", maker).await;
    let (maker, _) = root.create_token(json!({"policies": ["maker"]})).await;
    for (body, expected) in [
        (
            json!({"policies": ["app"]}),
            "child policies must be subset of parent",
        ),
        (
            json!({"policies": ["root"]}),
            "child policies must be subset of parent",
        ),
        (
            json!({"no_parent": true}),
            "root or sudo privileges required to create orphan token",
        ),
        (
            json!({"period": "1h"}),
            "root or sudo privileges required to create periodic token",
        ),
    ] {
        let refused = maker.post("auth/token/create", body).await.expect(400);
        assert!(refused.text().contains(expected), "{}", refused.text());
    }
    let (counted, _) = root
        .create_token(json!({"policies": ["maker"], "num_uses": 9}))
        .await;
    let refused = counted.post("auth/token/create", json!({})).await.expect(400);
    assert!(
        refused
            .text()
            .contains("restricted use token cannot generate child tokens")
    );
}

/// `make test TEST="--test product vault::tokens::a_hundred_thousand -- --ignored --nocapture"`
#[tokio::test]
#[ignore = "takes a minute or more: a hundred thousand tokens"]
async fn a_hundred_thousand_child_tokens_are_revoked_within_ten_milliseconds() {
    const CONCURRENCY: usize = 96;
    let cluster = TestCluster::builder().nodes(3).start().await;
    let (top, _) = Vault::root(&cluster).create_token(json!({"ttl": "1h"})).await;
    let creations =
        stream::iter(0..100_000).map(|_| async { top.create_token(json!({"ttl": "1h"})).await.0 });
    let some: Vec<Vault> = creations
        .buffer_unordered(CONCURRENCY)
        .enumerate()
        .filter_map(async |(number, token)| number.is_multiple_of(1_000).then_some(token))
        .collect()
        .await;
    let began = Instant::now();
    top.at(0)
        .post("auth/token/revoke-self", json!({}))
        .await
        .expect(204);
    let took = began.elapsed();
    for (number, token) in some.iter().enumerate() {
        token
            .at(number % 3)
            .get("auth/token/lookup-self")
            .await
            .expect(403);
    }
    assert!(took < Duration::from_millis(10), "{took:?}");
}
