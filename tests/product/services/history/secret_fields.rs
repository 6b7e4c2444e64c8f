//! No credential appears in history, whichever field it was written to.

use super::{closed_address, configuration_events, enable_backends, history, start, write};
use conclave_testkit::providers::ca;
use serde_json::json;

/// Each line has the field that the newest event must name as changed, or `-`, then a path and a body.
const WRITES: &str = include_str!("secret_fields.txt");

#[tokio::test]
async fn history_only_names_a_secret_field() {
    let (cluster, root) = start().await;
    enable_backends(&root).await;
    let ((_socket, closed), ca) = (closed_address(), ca("CA"));
    let (certificate, key) = (ca.pem(), ca.key().serialize_pem());
    let writes = WRITES
        .replace("$CLOSED", &closed)
        .replace("$CERTIFICATE", &json!(certificate).to_string())
        .replace("$KEY", &json!(key).to_string())
        .replace("$BUNDLE", &json!(certificate + &key).to_string());
    for line in writes.lines() {
        let [field, path, body] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("malformed line: {line}");
        };
        write(&root, path, serde_json::from_str(body).expect("JSON")).await;
        if field != "-" {
            let event = configuration_events(&cluster, json!({}))
                .await
                .pop()
                .expect("an event");
            assert!(
                event.difference.secret_fields.contains(&field.to_owned()),
                "{line}: {event:?}"
            );
        }
    }
    write(&root, "identity/oidc/client/web", json!({})).await;
    write(&root, "identity/oidc/client/web/rotate-secret", json!({})).await;
    let client = configuration_events(&cluster, json!({"kind": "settings", "name": "web"})).await;
    assert_eq!(client[1].difference.secret_fields, ["client_secret"]);

    let text = json!(history(&cluster, json!({})).await).to_string();
    let key_line = key.lines().nth(2).expect("a line");
    for secret in [
        "MARKER",
        "marker",
        "$2a$",
        "$2b$",
        "$argon2",
        "hvo_secret_",
        key_line,
        root.token(),
    ] {
        assert!(!text.contains(secret), "{secret} in {text}");
    }
}

/// Undo must not write such fields: it would remove the reviewer's token, or make the quota global.
#[tokio::test]
async fn fields_that_cannot_restore_their_object_are_marked() {
    let (cluster, root) = start().await;
    write(&root, "sys/auth/kubernetes", json!({"type": "kubernetes"})).await;
    let (_socket, closed) = closed_address();
    let config = json!({"kubernetes_host": format!("http://{closed}"), "token_reviewer_jwt": "a"});
    write(&root, "auth/kubernetes/config", config).await;
    write(
        &root,
        "sys/quotas/rate-limit/kv",
        json!({"rate": 1, "path": "secret/"}),
    )
    .await;
    let events = configuration_events(&cluster, json!({"kind": "settings"})).await;
    let withheld = events
        .iter()
        .map(|event| json!(event.difference.after)["withheld_fields"].take());
    assert_eq!(
        Vec::from_iter(withheld),
        [json!(["token_reviewer_jwt"]), json!(["path"])]
    );
}
