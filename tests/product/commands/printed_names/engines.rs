//! The commands of secrets engines accept the printed names of their objects, and share their verbs.

use super::super::administration::Cli;
use conclave_testkit::TestCluster;
use serde_json::json;

const SSH_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";

#[tokio::test]
async fn engines_accept_the_names_that_they_print() {
    let cluster = TestCluster::builder().nodes(1).production().start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu");
    check_transit_names(&admin);
    check_transit_deletion(&admin);
    check_roles(&admin);
    check_identity(&admin);
    check_certificates(&admin);
    assert!(cluster.path().join("ada.txt-cert.pub").exists());
}

/// The first name in the namespace `eu` in what a command prints.
#[track_caller]
fn printed_name(admin: &Cli<'_>, arguments: &str) -> String {
    let output = admin.succeed(arguments);
    let name = output.split_whitespace().find(|word| word.starts_with("eu/"));
    name.unwrap_or_else(|| panic!("no name in {output}")).to_owned()
}

/// Runs commands with a name in the place of `NAME`.
#[track_caller]
fn feed(admin: &Cli<'_>, noun: &str, name: &str, commands: &[&str]) {
    for command in commands {
        admin.succeed(&format!("{noun} {}", command.replace("NAME", name)));
    }
}

/// The mount is named like its namespace, the key like a route, and the default mount has a namesake.
fn check_transit_names(admin: &Cli<'_>) {
    admin.succeed("transit setup");
    admin.succeed("transit create keys --type ed25519");
    admin.succeed("transit setup --namespace eu --mount eu");
    let key = printed_name(admin, "transit create keys --namespace eu --mount eu");
    assert_eq!(key, "eu/eu/keys");
    let accessor = admin.succeed("api read sys/internal/ui/mounts/transit --field accessor");
    for (name, kind) in [
        ("keys", "ed25519"),
        ("transit/keys", "ed25519"),
        ("transit//keys --mount transit", "ed25519"),
        (format!("{}//keys", accessor.trim()).as_str(), "ed25519"),
        ("eu/eu//keys --namespace eu", "aes256-gcm96"),
        ("eu/keys --namespace eu", "aes256-gcm96"),
        ("eu/eu/keys --namespace eu", "aes256-gcm96"),
        ("eu/eu/keys/keys", "aes256-gcm96"),
    ] {
        assert_eq!(
            admin.json(&format!("transit show {name}"))["type"],
            kind,
            "{name}"
        );
    }
    admin.expect(
        "transit rotate eu/eu//keys --mount transit",
        2,
        &["another mount"],
    );
    admin.expect(
        "transit rotate transit//keys --namespace eu",
        2,
        &["outside the namespace"],
    );
    admin.expect("transit encrypt secret//keys", 5, &["not transit"]);

    let writer = admin.with_rules("writer", &[("eu/eu/encrypt/keys", "update")]);
    admin.save(
        "ciphertext",
        writer.succeed_with("transit encrypt eu/eu/keys", "value"),
    );
    for hidden_or_missing in ["transit/keys", "missing/keys"] {
        writer.expect(
            &format!("transit show {hidden_or_missing}"),
            2,
            &["a mount that you may use"],
        );
    }
    admin.save(
        "mac",
        admin.succeed(&format!("transit hmac {key} --file ciphertext --keep-newline")),
    );
    admin.succeed("transit sign transit//keys --file ciphertext");
    let commands = [
        "decrypt NAME --file ciphertext",
        "verify NAME --file ciphertext --hmac mac",
        "encrypt-file NAME ciphertext file.age",
        "rotate NAME",
        "rewrap NAME --file ciphertext",
        "rewrap-file NAME file.age",
        "decrypt-file NAME file.age -",
        "data-key NAME",
        "usage NAME",
        "update NAME --exportable --allow-plaintext-backup --min-decryption-version 2 --min-encryption-version 2 --yes",
        "trim NAME --below 2 --yes",
        "export NAME --part encryption-key",
        "backup NAME key.backup",
        "restore NAME key.backup --replace --yes",
    ];
    feed(admin, "transit", &key, &commands);
}

fn check_transit_deletion(admin: &Cli<'_>) {
    feed(
        admin,
        "transit",
        "transit/old",
        &["create NAME", "update NAME --deletion-allowed true"],
    );
    admin.expect("transit destroy old --yes --if-exists", 3, &["is in place"]);
    admin.expect(
        "transit delete typo//old --yes --if-exists",
        3,
        &["no transit mount"],
    );
    let commands = [
        "delete NAME --yes",
        "restore NAME",
        "delete NAME --yes",
        "delete NAME --yes --if-exists",
        "create NAME",
    ];
    feed(admin, "transit", "transit/old", &commands);
    let id = admin.json("transit list --deleted")[0]["id"].take();
    let audited_name = format!("transit/old/{}", id.as_str().expect("an ID"));
    admin.expect(&format!("transit show {audited_name}"), 3, &["is deleted"]);
    admin.expect(
        &format!("transit rotate {audited_name}"),
        2,
        &["give transit/old"],
    );
    admin.succeed(&format!("transit destroy {audited_name} --yes"));
    admin.succeed("transit destroy missing --yes --if-exists");
    assert_eq!(admin.json("transit show old")["latest_version"], 1);
}

/// Creates, updates and deletes an object in the namespace `eu`, by its printed name.
#[track_caller]
fn check_verbs(admin: &Cli<'_>, noun: &str, new_object: &str, settings: &str, delete: &str) {
    let name = printed_name(
        admin,
        &format!("{noun} create {new_object} --namespace eu {settings}"),
    );
    let [create, update] = ["create", "update"].map(|verb| format!("{noun} {verb} {name} {settings}"));
    let delete = format!("{noun} {delete} {name} --yes");
    admin.expect(&create, 5, &["already exists"]);
    admin.succeed(&format!("{create} --replace"));
    admin.succeed(&update);
    admin.succeed(&format!("{noun} show {name} --namespace eu"));
    admin.succeed(&delete);
    admin.expect(&update, 3, &[&name]);
    admin.expect(&delete, 3, &[&name]);
    admin.succeed(&format!("{delete} --if-exists"));
}

/// Nothing here contacts a database or AWS.
fn check_roles(admin: &Cli<'_>) {
    admin.succeed("mount create sql/roles --type database --namespace eu");
    admin.succeed("mount create aws --type aws --namespace eu");
    let connection = "--connection eu/sql/roles//config/shop";
    check_verbs(
        admin,
        "database role",
        "creds --mount sql/roles",
        connection,
        "delete",
    );
    check_verbs(admin, "aws role", "a.b-c", "--type session-token", "delete");
    admin.succeed("aws role create eu/aws/a --type session-token");
    admin.expect(
        "lease revoke --prefix a --namespace eu --yes",
        2,
        &["aws/creds/a"],
    );
    admin.succeed("database users --role eu/sql/roles//creds");
    admin.succeed("aws users --role eu/aws/creds/a.b-c");
    admin.expect("lease revoke --prefix eu/aws/a --yes", 2, &["--namespace eu"]);
    admin.expect(
        "lease revoke --prefix eu/aws/a --namespace eu --yes",
        2,
        &["aws/creds/a"],
    );

    let create = "database role create eu/sql/roles//reader --connection shop";
    admin.save("typo.sql", r#"CREAT ROLE "{{name}}""#);
    admin.expect(
        &format!("{create} --creation-file typo.sql"),
        5,
        &["misspelling of CREATE"],
    );
    admin.expect("database role show eu/sql/roles//reader", 3, &[]);
    let author = admin.with_rules("author", &[("eu/sql/roles/roles/*", "create update")]);
    author.expect(create, 4, &["--replace"]);
    author.succeed(&format!("{create} --replace"));

    admin.save(
        "digits.hcl",
        "length = 30\nrule \"charset\" { charset = \"0123456789\" }",
    );
    for (verb, code) in [("update", 3), ("create", 0), ("create", 5), ("update", 0)] {
        admin.expect(
            &format!("database password-policy {verb} digits digits.hcl"),
            code,
            &[],
        );
    }
}

fn check_identity(admin: &Cli<'_>) {
    admin.expect(
        "identity key destroy identity/a/0123456789abcdef --yes",
        2,
        &["earlier key"],
    );
    check_verbs(admin, "identity key", "oidc", "--algorithm ES256", "destroy");
    feed(
        admin,
        "identity key",
        "eu/identity/fast",
        &["create NAME --algorithm ES256", "rotate NAME"],
    );
    check_verbs(
        admin,
        "identity role",
        "identity",
        "--key eu/identity/fast",
        "delete",
    );
    admin.expect(
        "identity role create a --key eu/identity/fast",
        2,
        &["for the mount identity/"],
    );
    let commands = [
        "create NAME --key fast --everyone --redirect-uri https://wiki.test/a",
        "update NAME --redirect-uri https://wiki.test/b",
        "rotate-secret NAME --yes",
    ];
    feed(admin, "identity client", "eu/identity/wiki", &commands);
    let client = admin.json("identity client show wiki --namespace eu");
    assert_eq!(client["redirect_uris"], json!(["https://wiki.test/b"]));
    feed(
        admin,
        "identity client",
        "eu/identity/wiki",
        &["delete NAME --yes", "delete NAME --yes --if-exists"],
    );
}

fn check_certificates(admin: &Cli<'_>) {
    admin.succeed("ssh setup --user ada --role sign --namespace eu");
    admin.save("ada.txt", SSH_KEY);
    admin.succeed("ssh sign ada.txt --role eu/ssh//sign");
    admin.expect("ssh inventory --role eu/ssh/sign/sign", 0, &["ada"]);
    let issuer = printed_name(admin, "ssh issuer create next --namespace eu");
    let commands = [
        "issuer use NAME",
        "revoke --serial 7 --issuer NAME --yes",
        "issuer destroy NAME --yes",
        "issuer destroy NAME --yes --if-exists",
    ];
    feed(admin, "ssh", &issuer, &commands);

    admin.succeed("pki setup --domain a.test --role eu/pki/web --namespace eu");
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut parameters = rcgen::CertificateParams::new(["der.a.test".to_owned()]).expect("a name");
    parameters
        .distinguished_name
        .push(rcgen::DnType::CommonName, "der.a.test");
    admin.save(
        "request.der",
        parameters.serialize_request(&key).expect("a request").der(),
    );
    admin.save("key.der", key.serialize_der());
    admin.expect("pki sign key.der", 5, &["PEM or DER"]);
    feed(
        admin,
        "pki",
        "eu/pki/web",
        &["issue www.a.test --role NAME", "sign request.der --role NAME"],
    );
    admin.expect(
        "pki inventory --role eu/pki/issue/web",
        0,
        &["www.a.test", "der.a.test"],
    );
    admin.expect("pki issuer list --mount pki-root --namespace eu", 0, &["root"]);
    feed(
        admin,
        "pki",
        "eu/pki-root//root",
        &["chain --issuer NAME", "crl --issuer NAME"],
    );
}

#[tokio::test]
async fn a_printed_name_does_not_silently_leave_the_selected_namespace() {
    let cluster = TestCluster::builder().nodes(1).production().start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu");
    for namespace in ["root", "eu"] {
        admin.succeed(&format!("mount create app --namespace {namespace}"));
        admin.succeed_with(&format!("put db --mount app --namespace {namespace}"), namespace);
        admin.succeed(&format!("transit setup --namespace {namespace}"));
    }
    admin.succeed("mount create shared");
    admin.succeed_with("put shared//db", "shared");
    let identity = cluster.administrator();
    admin.succeed(&format!(
        "context set eu --namespace eu --addresses {} --ca {} --client-cert {} --client-key {}",
        cluster.api(0),
        cluster.layout().ca_certificate().display(),
        identity.certificate.display(),
        identity.key.display()
    ));
    for option in ["--namespace eu", "--context eu"] {
        for command in [
            "get app//db",
            "secret destroy app//db --yes",
            "share --secret app//db",
            "undo --to 1s --prefix app// --yes",
            "transit rotate transit//orders",
        ] {
            admin.expect(&format!("{command} {option}"), 2, &["outside the namespace eu"]);
        }
        assert_eq!(admin.succeed(&format!("get eu/app//db {option}")), "eu");
    }
    admin.expect("get shared//db --namespace eu", 2, &["--namespace root"]);
    assert_eq!(admin.succeed("get shared//db --context eu"), "shared");
    assert_eq!(admin.succeed("get app//db --context eu --namespace root"), "root");
}
