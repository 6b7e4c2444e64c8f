//! Listing and revoking by prefix find exactly the leases below the prefix, although they skip most others.

use super::{create, enable_approle, is_valid, keys, log_in, start, text};
use serde_json::json;
use std::collections::BTreeSet;

#[tokio::test]
async fn prefixes_select_the_same_tokens_as_their_paths_do() {
    let (cluster, root) = start().await;
    enable_approle(&root, json!({})).await;
    let mut tokens = Vec::new();
    // The operator's root token is not in the prefix index, like tokens from before the index existed.
    let unindexed = cluster.succeed(&["vault", "root-token"]);
    tokens.push(("auth/token/root".to_owned(), root.with(unindexed.trim())));
    for _ in 0..2 {
        for path in ["create", "create-orphan"] {
            tokens.push((format!("auth/token/{path}"), create(&root, path).await));
        }
        for (role, suffix) in [
            ("a", ""),
            ("a", "v1"),
            ("a", "v2"),
            ("ab", ""),
            ("b", ""),
            ("c", ""),
            ("login", "v1"),
        ] {
            let path = format!("auth/token/roles/{role}");
            root.post(&path, json!({ "path_suffix": suffix }))
                .await
                .expect(204);
            let path = format!("auth/token/create/{role}/{suffix}");
            let token = create(&root, &format!("create/{role}")).await;
            tokens.push((path.trim_end_matches('/').to_owned(), token));
        }
        let token = text(&log_in(&root).await["auth"]["client_token"]);
        tokens.push(("auth/approle/login".to_owned(), root.with(&token)));
    }

    let prefixes = [
        "auth/token/create/unknown/",
        "auth/token/create/a/v1/",
        "auth/token/create/a/",
        "auth/token/create/c/",
        "auth/token/create/login/",
        "auth/token/create/",
        "auth/approle/login/",
        "auth/token/",
        "auth/",
    ];
    for revoked in prefixes {
        for listed in prefixes {
            let (mut directories, mut leases) = (BTreeSet::new(), 0);
            for (path, _) in &tokens {
                match format!("{path}/")
                    .strip_prefix(listed)
                    .map(|rest| rest.split_once('/'))
                {
                    Some(Some((first, _))) => drop(directories.insert(format!("{first}/"))),
                    Some(None) => leases += 1,
                    None => {}
                }
            }
            let lease_keys = keys(&root, &format!("sys/leases/lookup/{listed}")).await;
            let (found_directories, found_leases): (BTreeSet<_>, BTreeSet<_>) =
                lease_keys.into_iter().partition(|key| key.ends_with('/'));
            assert_eq!(
                (found_directories, found_leases.len()),
                (directories, leases),
                "{listed}"
            );
        }
        let path = format!("sys/leases/revoke-prefix/{}", revoked.trim_end_matches('/'));
        root.post(&path, json!({})).await.expect(204);
        let survives = |path: &str| !format!("{path}/").starts_with(revoked);
        for (path, token) in &tokens {
            assert_eq!(is_valid(token).await, survives(path), "{path} after {revoked}");
        }
        tokens.retain(|(path, _)| survives(path));
        let counters = root.get("sys/internal/counters/tokens").await.expect(200).json();
        assert_eq!(
            counters["data"]["counters"]["service_tokens"]["total"],
            tokens.len()
        );
    }
}

#[tokio::test]
async fn the_body_cannot_redirect_a_revocation_to_another_lease() {
    let (_cluster, root) = start().await;
    let policy = r#"path "sys/leases/revoke/auth/approle/*" { capabilities = ["update"] }"#;
    root.write_policy("revoker", policy).await;
    let (revoker, _) = root.create_token(json!({"policies": ["revoker"]})).await;
    let other = create(&root, "create-orphan").await;
    let names = keys(&root, "sys/leases/lookup/auth/token/create-orphan").await;
    let body = json!({"lease_id": format!("auth/token/create-orphan/{}", names[0])});
    revoker
        .post("sys/leases/revoke/auth/approle/x", body)
        .await
        .expect(400);
    assert!(is_valid(&other).await);
}
