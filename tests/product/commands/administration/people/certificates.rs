//! A disabled person's linked client certificate.

use super::{Cli, EVERYTHING, works};
use conclave_testkit::{TestCluster, setec::Setec, vault::Vault};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

#[tokio::test]
async fn a_linked_certificate_is_locked_out_with_its_person() {
    let actions = [
        "get",
        "info",
        "put",
        "activate",
        "delete",
        "create-version",
        "audit",
        "operate",
    ];
    let builder = TestCluster::builder().nodes(3).production();
    let cluster = builder.grant("cn:ada", &actions, &["*"]).start().await;
    let cli = Cli::administrator(&cluster);
    let own_cli = Cli {
        certificate: Some(cluster.identity("cn:ada")),
        ..Cli::administrator(&cluster)
    };
    let ada = Setec::principal(&cluster, "cn:ada");
    ada.put("db", b"value").await;
    let assert_reads = async |status: u16| {
        for node in 0..3 {
            ada.at(node)
                .json("get", json!({"Name": "db"}))
                .await
                .expect(status);
        }
    };
    cli.succeed("namespace create eu");
    for scope in ["", " --namespace eu"] {
        cli.succeed(&format!("api write identity/entity name=ada{scope}"));
    }
    cli.expect("user link ada cn:adda --dry-run", 0, &["has no grants"]);
    let editor = cli.with_rules("editor", &[("*", EVERYTHING)]);
    editor.expect("user link ada cn:ada --yes", 4, &["operate"]);
    editor.expect(
        "api write identity/entity/name/ada certificate_principals=cn:ada",
        5,
        &["operate"],
    );

    for (scope, other_scope) in [("", " --namespace eu"), (" --namespace eu", "")] {
        cli.succeed(&format!("user link ada cn:ada --yes{scope}"));
        cli.expect(
            &format!("user link ada cn:ada --yes{other_scope}"),
            5,
            &["another namespace"],
        );
        assert_reads(200).await;
        let token = Vault::with_token(&cluster, own_cli.succeed("vault root-token").trim());
        let stream = ada
            .bare_request(Method::GET, "/conclave/v1/events/stream")
            .send()
            .await
            .expect("a stream");
        let offboard = format!("user offboard ada --yes{scope}");
        own_cli.expect(&offboard, 5, &["yourself"]);
        cli.expect(&offboard, 0, &["locks out", "A sealed node"]);
        assert_reads(403).await;
        own_cli.expect("vault root-token", 4, &[]);
        assert!(!works(&token).await);
        let events = timeout(Duration::from_secs(30), stream.text())
            .await
            .expect("it closes")
            .expect("text");
        assert!(events.contains(r#""reason":"denied""#), "{events}");
        cli.succeed(&format!("user enable ada{scope}"));
        assert_reads(200).await;
        cli.succeed(&format!("user unlink ada cn:ada --yes{scope}"));
    }
}
