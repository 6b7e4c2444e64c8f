//! `conclave share`.

use super::{Cli, assert_error, start, task, text};
use conclave_testkit::{requests::audit, setec::send};
use serde_json::json;

#[tokio::test]
async fn a_link_works_once_and_needs_no_credential() {
    let (cluster, root) = start().await;
    let (sender, _) = root.create_token(json!({"policies": ["default"]})).await;
    let sender = Cli::administrator(&cluster).with_token(sender.token());
    let recipient = Cli {
        cluster: &cluster,
        certificate: None,
        token: None,
    };
    for value in [&b"two\nlines\n"[..], b"\xff\x00binary", &vec![1; 64 << 10]] {
        let link = sender.succeed_with("share --ttl 1h", value);
        assert!(
            link.starts_with(&format!("{}/ui/share#w.", cluster.api(0))),
            "{link}"
        );
        assert!(
            recipient
                .succeed_with("share open --check", &link)
                .contains("3600 s")
        );
        assert!(recipient.run("share open", &link).stdout == value);
        let output = recipient.run("share open", &link);
        assert_eq!(
            (output.status.code(), output.stdout.len()),
            (Some(3), 0),
            "{output:?}"
        );
    }
    assert_eq!(
        sender.run("share", vec![1; (64 << 10) + 1]).status.code(),
        Some(5)
    );
    sender.expect("share", 5, &["1 to 65536 bytes"]);
    sender.expect("share --ttl 8d", 2, &[]);
    recipient.expect("share open", 5, &["a link has the form"]);
    for request in [
        json!({}),
        json!({"value": "v", "secret": {"name": "a"}}),
        json!({"value": "v", "ttl_s": 604_801}),
    ] {
        task(&cluster, &root, "share/create", request).await.expect(400);
    }
    let (without_default, _) = root
        .create_token(json!({"policies": ["other"], "no_default_policy": true}))
        .await;
    assert_error(
        task(&cluster, &without_default, "share/create", json!({"value": "v"})).await,
        403,
        "sys/wrapping/wrap",
    );

    // A token that holds something else is not spent.
    let wrapped = send(
        root.request("POST", "auth/token/create")
            .header("x-vault-wrap-ttl", "60"),
    )
    .await;
    let wrapped = wrapped.expect(200).json();
    let token = text(&wrapped["wrap_info"]["token"]);
    let output = recipient.run("share open", format!("{}/ui/share#{token}", cluster.api(0)));
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    root.post("sys/wrapping/unwrap", json!({"token": token}))
        .await
        .expect(200);
}

#[tokio::test]
async fn sharing_a_secret_is_an_audited_read() {
    let (cluster, root) = start().await;
    root.put("app/db", json!({"user": "web", "password": "hunter2"}))
        .await;
    root.put("other/db", json!({"password": "p"})).await;
    let cli = Cli::administrator(&cluster);
    let sender = cli.with_rules("reader", &[("secret/data/app/*", "read")]);
    let link = sender.succeed("share --secret app/db --field password");
    let entries = audit(&cluster).await;
    let reads = entries
        .iter()
        .filter(|entry| entry.action == "get" && entry.secret.as_deref() == Some("app/db"));
    assert_eq!(reads.count(), 1);
    root.put("app/db", json!({"password": "new"})).await;
    assert_eq!(cli.succeed_with("share open", link), "hunter2");
    assert!(
        cli.succeed_with("share open", sender.succeed("share --secret app/db --version 1"))
            .contains("web")
    );
    sender.expect("share --secret other/db", 4, &[]);
    sender.expect("share --secret app/db --field user", 3, &["no field"]);
    sender.expect("share --secret app/missing", 3, &[]);

    let result = sender.json("share --secret app/db");
    cli.succeed(&format!("token revoke {} --yes", text(&result["accessor"])));
    assert_eq!(
        cli.run("share open", text(&result["link"])).status.code(),
        Some(3)
    );
}
