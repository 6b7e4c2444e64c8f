//! What roles allow, in `sign` and in `issue`.

use super::{
    assert_rejected, call,
    formats::{self, Certificate, Terms},
    inventory, merged, read, sign, start, with_key, write_role,
};
use conclave_testkit::{setec::send, vault::Vault};
use serde_json::{Value, json};

const LOGIN: &str = "{{identity.entity.metadata.login}}";

/// The terms that the role `r` grants a request. `sign` and `issue` must agree.
async fn granted(vault: &Vault, request: Value) -> Terms {
    let terms = sign(vault, request.clone()).await.terms;
    let issued = call(vault, "issue/r", merged(request, json!({"key_type": "ed25519"}))).await;
    let issued = Terms {
        public_key: terms.public_key.clone(),
        key_id: terms.key_id.clone(),
        ..Certificate::of(&issued).terms
    };
    assert_eq!(issued, terms);
    terms
}

async fn assert_refused(vault: &Vault, request: Value, message: &str) {
    assert_rejected(vault, "sign/r", with_key(request.clone()), message).await;
    assert_rejected(vault, "issue/r", request, message).await;
}

/// A client that may use the role `r`, and whose entity has this `login`.
async fn person(root: &Vault, login: &str) -> Vault {
    root.write_policy("ssh", r#"path "ssh/+/r" { capabilities = ["update"] }"#)
        .await;
    root.post(
        "auth/token/roles/people",
        json!({"allowed_entity_aliases": "ada"}),
    )
    .await
    .expect(204);
    let response = root.post(
        "auth/token/create/people",
        json!({"policies": ["ssh"], "entity_alias": "ada"}),
    );
    let auth = response.await.expect(200).json()["auth"].take();
    let entity = json!({"id": auth["entity_id"], "metadata": {"login": login}});
    root.post("identity/entity", entity).await.expect(204);
    root.with(auth["client_token"].as_str().expect("a token"))
}

#[tokio::test]
async fn a_write_replaces_the_role_and_rejects_what_is_not_enforced() {
    let (_cluster, root) = start().await;
    let minimal = json!({"key_type": "ca", "allow_host_certificates": true});
    root.post("ssh/roles/A@b.c", minimal.clone()).await.expect(204);
    root.post("ssh/roles/r", minimal.clone()).await.expect(204);
    let role = read(&root, "roles/r").await;
    let defaults = json!({
        "algorithm_signer": "default", "allowed_users": "", "allow_user_certificates": false, "default_extensions": {},
        "not_before_duration": 30, "ttl": 0, "issuer_ref": "default",
    });
    assert_eq!(merged(role.clone(), defaults), role);
    assert_eq!(
        read(&root, "roles?list=true").await["keys"],
        json!(["A@b.c", "r"])
    );

    for (settings, message) in [
        (json!({"key_type": "dynamic"}), "it must be ca"),
        (json!({"allow_host_certificates": false}), "must be true"),
        (json!({"ttl": "2h", "max_ttl": "1h"}), "larger than max_ttl"),
        (json!({"cidr_list": "10.0.0.0/8"}), "source-address"),
        (json!({"algorithm_signer": "sha3"}), "algorithm_signer"),
        (
            json!({"allowed_user_key_lengths": {"rsaa": 2048}}),
            "each type must be",
        ),
        (json!({"default_extensions": "permit-pty"}), "must be an object"),
        (
            json!({"allowed_users": "{{a", "allowed_users_template": true}),
            "unbalanced",
        ),
    ] {
        assert_rejected(&root, "roles/r", merged(minimal.clone(), settings), message).await;
    }
    assert_eq!(read(&root, "roles/r").await, role);
    root.delete("ssh/roles/r").await.expect(204);
    assert_refused(&root, json!({}), "unknown role").await;
}

#[tokio::test]
async fn one_time_passwords_are_rejected() {
    let (_cluster, root) = start().await;
    let message = "one-time passwords are not supported";
    let role = json!({"key_type": "otp", "default_user": "ada", "cidr_list": "10.0.0.0/8"});
    for path in ["roles/otp", "creds/r", "lookup", "config/zeroaddress"] {
        assert_rejected(&root, path, role.clone(), message).await;
    }
    let response = send(root.without_token("POST", "ssh/verify")).await;
    assert!(response.expect(400).text().contains(message));
}

#[tokio::test]
async fn principals_are_limited_by_the_role() {
    let (_cluster, root) = start().await;
    let users = |names: &str| json!({ "valid_principals": names });
    let hosts = |names: &str| json!({"cert_type": "host", "valid_principals": names});
    write_role(
        &root,
        json!({"allowed_users": "ada, bob,*", "default_user": "bob,ada"}),
    )
    .await;
    assert_eq!(granted(&root, json!({})).await.principals, ["ada", "bob"]);
    assert_eq!(granted(&root, users("bob, bob,")).await.principals, ["bob"]);
    assert_refused(&root, users("ada,root"), "root is not a valid value").await;
    assert_refused(&root, hosts("a.example.com"), "'host' is not allowed").await;
    // The role in the path decides.
    root.post(
        "ssh/roles/any",
        json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*"}),
    )
    .await;
    assert_refused(
        &root,
        merged(users("root"), json!({"role": "any"})),
        "not a valid value",
    )
    .await;

    write_role(&root, json!({"default_user": ""})).await;
    for names in ["", " , "] {
        assert_refused(&root, users(names), "empty valid principals").await;
    }
    assert_refused(&root, users("a\nb"), "control character").await;
    let names: Vec<String> = (0..257).map(|number| format!("user{number}")).collect();
    assert_refused(&root, users(&names.join(",")), "more than 256").await;
    write_role(&root, json!({"default_user": "", "allow_empty_principals": true})).await;
    assert!(granted(&root, json!({})).await.principals.is_empty());

    for (setting, allowed, other) in [
        ("allow_bare_domains", "example.com", "a.example.com"),
        ("allow_subdomains", "a.b.example.com", "example.com"),
    ] {
        let role = json!({
            "allow_user_certificates": false, "allow_host_certificates": true, "allowed_domains": "example.com", setting: true,
        });
        write_role(&root, role).await;
        let terms = granted(&root, hosts(allowed)).await;
        assert!(terms.is_host && terms.principals == [allowed]);
        for name in [other, "badexample.com", "example.com.org", "*"] {
            assert_refused(&root, hosts(name), "not a valid value").await;
        }
        assert_refused(&root, hosts(""), "empty valid principals").await;
        assert_refused(&root, json!({}), "'user' is not allowed").await;
    }
}

#[tokio::test]
async fn the_value_of_a_template_is_literal() {
    let (_cluster, root) = start().await;
    let role = json!({
        "allowed_users": format!("{LOGIN},deploy"), "allowed_users_template": true,
        "default_user": LOGIN, "default_user_template": true, "allow_empty_principals": true,
        "allow_host_certificates": true, "allow_subdomains": true,
        "allowed_domains": format!("{LOGIN}.example.com"), "allowed_domains_template": true,
        "default_extensions": {"login@github.com": LOGIN, "permit-pty": ""}, "default_extensions_template": true,
    });
    write_role(&root, role).await;
    let host = |name: &str| json!({"cert_type": "host", "valid_principals": name});
    let ada = person(&root, "ada").await;
    let terms = granted(&ada, json!({})).await;
    assert_eq!(terms.principals, ["ada"]);
    assert_eq!(
        terms.extensions,
        json!({"login@github.com": "ada", "permit-pty": ""})
    );
    granted(&ada, host("a.ada.example.com")).await;
    assert_refused(&ada, host("a.bob.example.com"), "not a valid value").await;

    for login in ["ada,root", "*", "r??t", ""] {
        let ada = person(&root, login).await;
        for request in [
            json!({}),
            json!({"valid_principals": "root"}),
            host("a.root.example.com"),
        ] {
            assert_refused(&ada, request, "could not be rendered").await;
        }
    }
    // The root token has no entity.
    assert_refused(&root, json!({}), "has no entity").await;
    assert_refused(&root, json!({ "valid_principals": LOGIN }), "not a valid value").await;
    let terms = granted(&root, json!({"valid_principals": "deploy"})).await;
    assert_eq!(terms.extensions, json!({"permit-pty": ""}));
}

#[tokio::test]
async fn a_caller_cannot_drop_or_change_a_fixed_critical_option() {
    let (_cluster, root) = start().await;
    let (command, address) = (
        json!({"force-command": "backup"}),
        json!({"source-address": "10.0.0.0/8"}),
    );
    let (request, shell) = (
        |options: &Value| json!({ "critical_options": options }),
        json!({"force-command": "sh"}),
    );
    for allowed in ["", "source-address"] {
        write_role(
            &root,
            json!({"default_critical_options": command, "allowed_critical_options": allowed}),
        )
        .await;
        assert_eq!(granted(&root, json!({})).await.critical_options, command);
        let options = granted(&root, request(&address)).await.critical_options;
        assert_eq!(options, merged(command.clone(), address.clone()));
        assert_refused(&root, request(&shell), "force-command").await;
    }
    write_role(
        &root,
        json!({"default_critical_options": command, "allowed_critical_options": "force-command"}),
    )
    .await;
    assert_eq!(granted(&root, request(&shell)).await.critical_options, shell);
    assert_refused(&root, request(&address), "not on allowed list").await;
}

#[tokio::test]
async fn extensions_key_ids_and_validity_follow_the_role() {
    let (_cluster, root) = start().await;
    let terms = granted(&root, json!({})).await;
    assert!(
        terms.key_id.starts_with("vault-root-") && terms.validity_s == 32 * 86_400 + 30,
        "{terms:?}"
    );
    assert_refused(&root, json!({"key_id": "mine"}), "not allowed by role").await;
    assert_refused(
        &root,
        json!({"extensions": {"permit-pty": ""}}),
        "not on allowed list",
    )
    .await;
    root.post("sys/mounts/ssh/tune", json!({"max_lease_ttl": "2h"}))
        .await
        .expect(204);
    assert_eq!(granted(&root, json!({})).await.validity_s, 7_230);

    let role = json!({
        "default_extensions": [{"permit-pty": ""}], "allowed_extensions": "a,b", "ttl": "10m", "max_ttl": "1h",
        "not_before_duration": 5, "allow_user_key_ids": true, "key_id_format": "{{role_name}}:{{token_display_name}}",
    });
    write_role(&root, role).await;
    let terms = granted(&root, json!({"ttl": ""})).await;
    assert_eq!((terms.key_id.as_str(), terms.validity_s), ("r:root", 605));
    assert_eq!(terms.extensions, json!({"permit-pty": ""}));
    let terms = granted(
        &root,
        json!({"ttl": "1h", "key_id": "mine", "extensions": [{"b": true}, {"a": ""}]}),
    )
    .await;
    assert_eq!((terms.key_id.as_str(), terms.validity_s), ("mine", 3_605));
    assert_eq!(terms.extensions, json!({"a": "", "b": "true"}));
    assert_refused(&root, json!({"ttl": 3_601}), "larger than maximum").await;
    assert_refused(&root, json!({"extensions": {"c": ""}}), "not on allowed list").await;
}

#[tokio::test]
async fn keys_are_limited_by_type_and_size() {
    let (_cluster, root) = start().await;
    let keys = formats::sample_keys();
    for (limits, allowed) in [
        (json!({}), &[0, 1, 2, 3, 4, 5][..]),
        (json!({"rsa": [3072, 4096], "ec": 384}), &[2]),
        (json!({"ed25519": 0, "ecdsa": "256,521"}), &[0, 3, 4, 5]),
        (json!({"sk-ssh-ed25519@openssh.com": 0}), &[4]),
    ] {
        write_role(&root, json!({ "allowed_user_key_lengths": limits })).await;
        for (position, key) in keys.iter().enumerate() {
            let request = json!({"public_key": format!("\u{feff}{} a comment\r\n", key.trim_end())});
            match allowed.contains(&position) {
                true => assert_eq!(sign(&root, request).await.terms.public_key, *key),
                false => assert_rejected(&root, "sign/r", request, "is not allowed").await,
            }
        }
    }
    write_role(&root, json!({"allowed_user_key_lengths": {"ec": 384}})).await;
    assert_rejected(&root, "issue/r", json!({}), "4096 bits is not allowed").await;
    let issued = call(&root, "issue/r", json!({"key_type": "ec", "key_bits": 384})).await;
    let certificate = Certificate::of(&issued);
    assert!(
        certificate.terms.public_key.starts_with("ecdsa-sha2-nistp384 ")
            && issued["private_key_type"] == "ec"
    );

    let off_curve = formats::key_line("ecdsa-sha2-nistp256", &[b"nistp256", &[4; 65]]);
    for (key, message) in [
        (json!(""), "missing public_key"),
        (json!(keys.concat()), "several lines"),
        (json!(off_curve), "malformed"),
        (json!(certificate.line), "it is a certificate"),
        (issued["private_key"].clone(), "it is a private key"),
    ] {
        assert_rejected(&root, "sign/r", json!({ "public_key": key }), message).await;
    }
}

#[tokio::test]
async fn a_certificate_is_audited_and_stored_also_for_a_single_use_token() {
    let (cluster, root) = start().await;
    root.write_policy("ssh", r#"path "ssh/issue/r" { capabilities = ["update"] }"#)
        .await;
    let parameters = json!({"policies": ["ssh"], "num_uses": 1, "display_name": "deploy"});
    let (once, accessor) = root.create_token(parameters).await;
    let request = json!({"key_type": "ed25519", "valid_principals": "web,db"});
    let serial = Certificate::of(&call(&once, "issue/r", request.clone()).await).serial;
    once.post("ssh/issue/r", request).await.expect(403);
    let (other, _) = root.create_token(json!({"policies": ["ssh"]})).await;
    other.post("ssh/sign/r", with_key(json!({}))).await.expect(403);

    assert_eq!(
        inventory(&root, &format!("requester={accessor}"), "serial_number").await,
        [serial.as_str()]
    );
    let log = cluster.succeed(&["--json", "audit", "list", "--action", "use"]);
    let entry = log.lines().find(|line| line.contains(&serial));
    assert!(
        entry.is_some_and(|entry| entry.contains("db, web") && entry.contains("token-deploy")),
        "{log}"
    );
    let exposure = cluster.run(&["report", "exposure", &accessor]);
    assert!(
        String::from_utf8_lossy(&exposure.stdout).contains(&serial),
        "{exposure:?}"
    );
    let issuer = read(&root, "config/ca").await["issuer_id"].take();
    let report = cluster.succeed(&[
        "report",
        "access",
        issuer.as_str().expect("an ID"),
        "--mount",
        "ssh",
    ]);
    assert!(
        report
            .lines()
            .any(|row| row.contains("ssh") && row.contains("sign")),
        "{report}"
    );
}
