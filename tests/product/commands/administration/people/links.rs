//! `conclave user link` and `unlink`, and what an offboarding says about a person with several logins.

use super::{
    Cli, PASSWORD_HASH, add_user, assert_error, column, log_in, start, task, text, try_login, works,
    write_policy,
};
use conclave_testkit::{
    setec::{Setec, send},
    vault::Vault,
};
use serde_json::json;

async fn second_login(root: &Vault) -> (Vault, String) {
    let request = root.without_token("POST", "auth/second/login/ada");
    let login = send(request.body(json!({"password": "secret"}).to_string()))
        .await
        .expect(200)
        .json();
    (
        root.with(text(&login["auth"]["client_token"])),
        text(&login["auth"]["entity_id"]).to_owned(),
    )
}

#[tokio::test]
async fn linked_logins_share_access_and_are_offboarded_together() {
    let (cluster, root) = start().await;
    let cli = Cli::administrator(&cluster);
    for name in ["web/db", "hr/pay"] {
        root.put(name, json!({"password": name})).await;
    }
    add_user(&root, "ada", &[]).await;
    add_user(&root, "bob", &[]).await;
    let (ada, id) = log_in(&root, "ada").await;
    cli.succeed("team create web --read web/ --user ada");
    let page = task(&cluster, &root, "people/list", json!({"details": true}))
        .await
        .expect(200)
        .json();
    assert_eq!(page["items"][0]["teams"], json!(["web"]));
    assert_eq!(page["items"][0]["last_activity"]["state"], "at");
    root.post("sys/auth/second", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.post("auth/second/users/ada", json!({"password_hash": PASSWORD_HASH}))
        .await
        .expect(204);
    let (second, second_id) = second_login(&root).await;
    let certificate = "email:ada@example.org";
    let get = Setec::new(&cluster, Some(&cluster.identity(certificate))).request("get");
    send(get.body(json!({"Name": "hr/pay"}).to_string()))
        .await
        .expect(200);

    let details = cli.json(&format!("user show {id}"));
    assert_eq!(
        column(&details["suggested_links"], "id"),
        [certificate, &second_id]
    );
    let plan = format!("user offboard {id} --dry-run");
    assert_eq!(
        column(&cli.json(&plan)["open_questions"], "id"),
        [&second_id, "auth/second/", certificate]
    );
    let partly = format!("{plan} --rule-out {second_id} --rule-out {certificate}");
    cli.expect(&partly, 0, &["Secrets to rotate: unknown"]);
    cli.expect(
        &format!("{partly} --rule-out auth/second/"),
        0,
        &["Secrets to rotate: none\n"],
    );

    assert_eq!(cli.json("user show auth/second/ada")["person"]["id"], second_id);
    cli.expect("user show auth/second/nobody", 3, &["no one is called"]);

    let link = format!("user link {id} auth/second/ada");
    cli.with_token(second.token())
        .expect(&format!("{link} --yes"), 4, &[]);
    cli.expect(&link, 2, &["shares access"]);
    cli.expect(&format!("user link {id} bob --yes"), 5, &["only one login"]);
    let by_name = task(
        &cluster,
        &root,
        "people/link",
        json!({"person": id, "login": "bob"}),
    )
    .await;
    assert_error(by_name, 404, "only a dry run takes a name");
    second.get("secret/data/web/db").await.expect(403);
    cli.succeed(&format!("{link} --yes"));
    cli.expect(&link, 0, &["already linked"]);
    second.fields("web/db").await;

    // What a login read while it was linked stays on its checklist.
    cli.expect(
        "user unlink ada auth/second/ada --yes",
        0,
        &["login ada at auth/second/ lost:\n  web/"],
    );
    assert!(!works(&second).await && !works(&ada).await);
    let (second, second_id) = second_login(&root).await;
    second.get("secret/data/web/db").await.expect(403);
    let result = cli.json(&format!("user offboard {second_id} --dry-run"));
    assert_eq!(column(&result["rotate"], "path"), ["secret/web/db"]);
    assert_eq!(
        result["other_exposure_identities"],
        json!([format!("entity:{id}")])
    );
    cli.expect(
        &format!("user unlink {id} auth/userpass/ada --yes"),
        5,
        &["only login"],
    );

    cli.succeed(&format!("user offboard {id} --yes"));
    cli.expect(
        &format!("user link {second_id} {id} --yes"),
        5,
        &["would enable it"],
    );
    cli.expect(&format!("{link} --yes"), 0, &["locks out"]);
    assert!(!works(&second).await);
    cli.succeed(&format!("user link ada {certificate} --yes"));
    cli.expect(
        &format!("user link bob {certificate} --yes"),
        5,
        &["is linked to"],
    );
    let result = cli.json("user offboard ada --yes");
    assert_eq!(result["open_questions"], json!([]));
    assert_eq!(
        column(&result["rotate"], "path"),
        ["secret/hr/pay", "secret/web/db"]
    );
    assert_eq!(result["remaining"], json!([]));
    cli.succeed(&format!("user unlink ada {certificate} --yes"));

    assert_tokens_and_links_are_named(&cli, &root).await;
    assert_users_change_only_their_own_password(&cli, &root).await;
    assert_one_account_is_offboarded_under_all_names(&cli, &root).await;
}

async fn assert_one_account_is_offboarded_under_all_names(cli: &Cli<'_>, root: &Vault) {
    root.post("sys/auth/github", json!({"type": "github"}))
        .await
        .expect(204);
    let accessor = root.get("sys/auth").await.expect(200).json()["data"]["github/"]["accessor"].take();
    for name in ["eve", "renamed"] {
        let metadata = json!({"github_user_id": "7"});
        let alias = json!({"id": name, "name": name, "mount_accessor": accessor, "metadata": metadata});
        let entity = json!({"entity": {"id": name, "name": name, "aliases": [alias]}});
        let response = root.post("sys/import/entity", entity).await;
        assert!(response.status < 300, "{}", response.text());
    }
    for (command, is_disabled) in [
        ("user offboard renamed --yes", true),
        ("user enable renamed", false),
    ] {
        cli.succeed(command);
        assert_eq!(cli.json("user show eve")["person"]["is_disabled"], is_disabled);
    }
}

async fn assert_tokens_and_links_are_named(cli: &Cli<'_>, root: &Vault) {
    write_policy(root, "caller", &[("identity/oidc/token/billing", "read")]).await;
    add_user(root, "cy", &["caller"]).await;
    cli.succeed("identity issuer https://secrets.example.org");
    let key = json!({"algorithm": "ES256", "allowed_client_ids": ["*"]});
    root.post("identity/oidc/key/fast", key).await.expect(204);
    root.post("identity/oidc/role/billing", json!({"key": "fast", "ttl": "1h"}))
        .await
        .expect(204);
    log_in(root, "cy")
        .await
        .0
        .get("identity/oidc/token/billing")
        .await
        .expect(200);
    cli.succeed_with("share open", cli.succeed("share --secret hr/pay"));
    let parts = [
        "an identity token of the role billing",
        "until 20",
        "share-links",
        "Secrets to rotate: unknown",
    ];
    cli.expect("user offboard cy --yes --rule-out auth/second/", 0, &parts);
}

async fn assert_users_change_only_their_own_password(cli: &Cli<'_>, root: &Vault) {
    cli.succeed_with("user create dee --auth-mount userpass", "secret");
    let login = try_login(root, "dee", "secret").await.expect(200).json();
    assert_eq!(login["auth"]["lease_duration"], 8 * 3_600);
    let dee = root.with(text(&login["auth"]["client_token"]));
    write_policy(root, "fixed", &[("auth/userpass/users/*", "deny")]).await;
    add_user(root, "kiosk", &["fixed"]).await;
    let (kiosk, _) = log_in(root, "kiosk").await;
    for (caller, name, current, status) in [
        (&dee, "bob", "secret", 403),
        (&kiosk, "kiosk", "secret", 403),
        (&dee, "dee", "wrong", 400),
    ] {
        let body = json!({"current_password": current, "password": "new"});
        caller
            .post(&format!("auth/userpass/users/{name}/change-password"), body)
            .await
            .expect(status);
    }
    let bob = cli.with_token(log_in(root, "bob").await.0.token());
    bob.save("current", "secret");
    let change = "user password bob --generate --current-file current";
    bob.expect(change, 5, &["allow_password_change"]);
    cli.succeed("api write auth/userpass/users/bob allow_password_change=true");
    bob.succeed(change);

    let cli = cli.with_token(dee.token());
    cli.expect("user password dee --generate", 3, &["--current-file"]);
    let password = cli.succeed_with("user password dee --generate --current-file -", "secret\n");
    try_login(root, "dee", password.trim()).await.expect(200);
}
