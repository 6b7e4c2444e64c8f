//! `conclave user add`, `password` and `remove`.

use super::{
    Cli, EVERYTHING, add_user, assert_error, column, log_in, start, task, try_login, works, write_policy,
};
use serde_json::json;

#[tokio::test]
async fn a_user_is_added_once_and_gets_a_new_password() {
    let (cluster, root) = start().await;
    root.delete("sys/auth/userpass").await.expect(204);
    let cli = Cli::administrator(&cluster);
    let weak = cli.with_rules("weak", &[("secret/data/*", "read")]);
    weak.expect(
        "user add ada --generate",
        4,
        &["nothing was changed", "sys/auth/userpass"],
    );
    cli.expect(
        "user add Ada --policy web --dry-run",
        0,
        &["auth/userpass/users/ada", "(redacted)", "web does not exist"],
    );
    assert!(!cli.succeed("auth list").contains("userpass"));
    for arguments in [
        "a/b --generate",
        "ada --generate --policy root",
        "ada --generate --auth-path token",
        "ada",
    ] {
        cli.expect(&format!("user add {arguments}"), 5, &[]);
    }

    cli.save("password", "\u{feff}secret\r\n");
    cli.succeed("user add Ada --policy web --file password");
    let (ada, _) = log_in(&root, "ada").await;
    cli.expect(
        "user add ada --policy web --generate",
        0,
        &["unchanged", "was not changed"],
    );
    let response = task(
        &cluster,
        &root,
        "users/add",
        json!({"name": "ada", "policies": ["admin"]}),
    )
    .await;
    assert_error(response, 409, "exists with other policies");

    weak.expect("user password ada --generate", 3, &["you may not use it"]);
    cli.expect("user password nobody --generate", 3, &["does not exist"]);
    let password = cli.succeed("user password ada --generate");
    try_login(&root, "ada", password.trim()).await.expect(200);
    assert!(works(&ada).await);
    cli.succeed_with("user password ada --revoke-tokens", "third\n");
    try_login(&root, "ada", "third").await.expect(200);
    assert!(!works(&ada).await);
}

#[tokio::test]
async fn a_removed_user_leaves_nothing_to_a_namesake() {
    let (cluster, root) = start().await;
    write_policy(&root, "admin", &[("*", EVERYTHING)]).await;
    add_user(&root, "ada", &[]).await;
    let (ada, id) = log_in(&root, "ada").await;
    root.post(
        "identity/group",
        json!({"name": "web", "member_entity_ids": [id]}),
    )
    .await
    .expect(200);
    let cli = Cli::administrator(&cluster);
    cli.expect("user remove ada", 2, &["--yes"]);
    let reader = cli.with_rules("reader", &[("auth/userpass/*", "read")]);
    reader.expect("user remove ada --yes", 4, &["nothing was changed", "delete"]);
    assert!(works(&ada).await);

    // This is the state after an interrupted removal, or one by another client.
    root.delete("auth/userpass/users/ada").await.expect(204);
    assert_error(
        task(&cluster, &root, "users/add", json!({"name": "ada"})).await,
        409,
        "would get its groups",
    );
    assert_eq!(
        column(&cli.json("user remove ada --yes")["steps"], "kind"),
        ["tokens", "alias"]
    );
    assert!(!works(&ada).await);
    let printed = cli.expect("user remove ada --yes", 0, &["nothing to do"]);
    assert!(!printed.contains("dry run"), "{printed}");

    add_user(&root, "ada", &[]).await;
    let (namesake, new_id) = log_in(&root, "ada").await;
    assert_ne!(new_id, id);
    assert_eq!(
        column(&cli.json("user remove ada --yes")["steps"], "kind"),
        ["tokens", "user", "entity"]
    );
    assert!(!works(&namesake).await);
}

#[tokio::test]
async fn suggestions_name_the_namespace() {
    let (cluster, root) = start().await;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    add_user(&root, "eve", &[]).await;
    let cli = Cli::administrator(&cluster);
    for command in [
        "user add eve --generate",
        "auth create userpass --auth-mount second",
        "user add other --auth-mount second --generate",
    ] {
        cli.succeed(&format!("{command} --namespace eu"));
    }
    cli.expect(
        "user offboard eve --dry-run --namespace eu",
        0,
        &[
            "eve in the root namespace: If",
            "in the root namespace: they may have",
            "eu/auth/second/",
        ],
    );
    cli.succeed("user link eve eu/auth/second/other --yes --namespace eu");
    cli.expect(
        "user delete eve --auth-mount userpass --dry-run --namespace eu",
        0,
        &[" --namespace eu` has the details"],
    );
    cli.expect(
        "sso test --namespace eu",
        3,
        &["is not set up", "`conclave sso setup --namespace eu`"],
    );

    cli.expect(
        "team show a --namespace eu",
        3,
        &["team list", "\nNote: add --namespace eu to"],
    );
    for command in [
        "team show a",
        "team show a --namespace root",
        "--json team show a --namespace eu",
    ] {
        let printed = cli.expect(command, 3, &["team list"]);
        assert!(!printed.contains("Note:"), "{command}: {printed}");
    }
}

#[tokio::test]
async fn people_of_a_namespace_are_managed_there() {
    let (cluster, root) = start().await;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    add_user(&root, "ada", &[]).await;
    let cli = Cli::administrator(&cluster);
    cli.succeed_with("user add ada --namespace eu", "secret");
    let login = "api write --no-token auth/userpass/login/ada password=- --field token --namespace eu";
    let ada = root.with(cli.succeed_with(login, "secret").trim());
    // `default` is enough to share, also for a token of a namespace.
    let link = cli.with_token(ada.token()).succeed_with("share", "v");

    let output = cli.run("share --namespace eu", "v");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("in the root namespace"),
        "{output:?}"
    );

    let result =
        cli.json("user offboard ada --namespace eu --revoke-created --yes --rule-out email:ada@example.org");
    assert_eq!(column(&result["revoked"], "kind"), ["wrapping-token"], "{result}");
    assert_eq!(column(&result["remaining"], "namespace"), [""]);
    assert!(!works(&ada).await);
    assert_eq!(cli.run("share open", link).status.code(), Some(3));
    log_in(&root, "ada").await;
}
