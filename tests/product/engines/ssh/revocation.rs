//! The inventory, revocation, and the KRL before and after a restore.

use super::{
    assert_rejected, call, fetch,
    formats::{Certificate, foreign_krl, krl_entries, sample_keys},
    inventory, read, sign, start, with_key, write_role,
};
use crate::{
    engines::pki::listener_address,
    replication::time::{DAY_S, assert_from_now},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, setec::send, vault::Vault};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};

async fn revoke(root: &Vault, certificate: &Certificate) -> Value {
    call(root, "revoke", json!({"serial_number": certificate.serial})).await
}

async fn assert_krl_has(root: &Vault, certificates: &[&Certificate]) {
    let expected: BTreeSet<_> = certificates
        .iter()
        .map(|certificate| certificate.entry())
        .collect();
    assert_eq!(krl_entries(&fetch(root, "krl").await.expect(200).body), expected);
}

async fn restore(cluster: &mut TestCluster, backup: &str) -> Vault {
    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["restore", backup, "--config", &config]);
    cluster.restart(0).await;
    Vault::root(cluster)
}

#[tokio::test]
async fn the_inventory_is_filtered_and_paged() {
    let (_cluster, root) = start().await;
    let mut serials = Vec::new();
    for (name, ttl) in [("ada", "1h"), ("ada", "3h"), ("bob", "5h")] {
        serials.push(
            sign(&root, json!({"valid_principals": name, "ttl": ttl}))
                .await
                .serial,
        );
    }
    call(&root, "revoke", json!({"serial_number": serials[2]})).await;
    for (query, expected) in [
        ("", &serials[..]),
        ("name=ada", &serials[..2]),
        ("role=other", &[]),
        ("requester=user:eve", &[]),
        ("state=revoked", &serials[2..]),
        ("expires_after=2h&expires_before=4h", &serials[1..2]),
        ("name=ada&without_successor=true", &serials[1..2]),
    ] {
        assert_eq!(
            inventory(&root, query, "serial_number").await,
            expected,
            "{query}"
        );
    }
    let page = read(&root, "inventory?limit=1").await;
    assert_eq!(page["certificates"][0]["kind"], "ssh-user");
    let query = format!("cursor={}", page["next_cursor"].as_str().expect("a cursor"));
    assert_eq!(inventory(&root, &query, "serial_number").await, &serials[1..]);
}

#[tokio::test]
async fn the_krl_has_every_revocation_also_of_a_deleted_issuer() {
    let (cluster, root) = start().await;
    assert_krl_has(&root, &[]).await;
    let [first, second, third] = [
        sign(&root, json!({})).await,
        sign(&root, json!({})).await,
        sign(&root, json!({})).await,
    ];
    assert_eq!(revoke(&root, &first).await, revoke(&root, &first).await);
    assert_krl_has(&root, &[&first]).await;
    let decimal = u64::from_str_radix(&second.serial, 16)
        .expect("a number")
        .to_string();
    call(&root, "revoke", json!({ "serial_number": decimal })).await;
    root.delete("ssh/config/ca").await.expect(204);
    call(&root, "config/ca", json!({"key_type": "ec"})).await;
    call(&root, "revoke", json!({"certificate": third.line})).await;
    let of_new_issuer = sign(&root, json!({})).await;
    revoke(&root, &of_new_issuer).await;
    let mut all = BTreeSet::from([&first, &second, &third, &of_new_issuer].map(Certificate::entry));
    all.insert(first.issuer_entry());

    let audit_entries = || cluster.succeed(&["audit", "list"]).lines().count();
    let counts = [audit_entries(), audit_entries()];
    assert_eq!(krl_entries(&fetch(&root, "krl").await.expect(200).body), all);
    fetch(&root, "public_keys").await.expect(200);
    assert_eq!(audit_entries() - counts[1], counts[1] - counts[0]);

    root.delete("sys/mounts/ssh").await.expect(204);
    assert_ne!(fetch(&root, "krl").await.status, 200);
    cluster
        .client()
        .restore_mount("ssh")
        .await
        .expect("the mount is restored");
    assert_eq!(krl_entries(&fetch(&root, "krl").await.expect(200).body), all);
}

#[tokio::test]
async fn the_ca_and_krl_survive_a_move_and_a_rotation_and_need_tls() {
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("pki.listen", "127.0.0.1:0");
    let mut cluster = builder.start().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    cluster.succeed(&["ssh", "setup", "--namespace", "team", "--user", "ada"]);
    let response = root.post("team/ssh/sign/user", with_key(json!({}))).await;
    let certificate = Certificate::of(&response.expect(200).json()["data"]);
    root.post("team/ssh/revoke", json!({"serial_number": certificate.serial}))
        .await
        .expect(200);
    cluster.succeed(&["mount", "move", "ssh", "moved", "--namespace", "team", "--yes"]);
    let krl = send(root.without_token("GET", "team/moved/krl"))
        .await
        .expect(200)
        .body;
    assert_eq!(Vec::from_iter(krl_entries(&krl)), [certificate.entry()]);

    let address = listener_address(&cluster);
    for route in ["krl", "public_key", "public_keys"] {
        let url = format!("http://{address}/v1/team/moved/{route}");
        send(cluster.http(None).get(url)).await.expect(404);
    }

    let public_key = root.get("team/moved/public_key").await.expect(200).text();
    cluster.succeed(&["seal", "rotate", "--after-leak", "--wait"]);
    // The restart empties the caches, so that the node reads what was re-encrypted.
    cluster.kill(0).await;
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    assert_eq!(
        root.get("team/moved/public_key").await.expect(200).text(),
        public_key
    );
    let fetch_entries = async || krl_entries(&root.get("team/moved/krl").await.expect(200).body);
    assert_eq!(fetch_entries().await, BTreeSet::from([certificate.entry()]));
    let response = root.post("team/moved/sign/user", with_key(json!({}))).await;
    let later = Certificate::of(&response.expect(200).json()["data"]);
    root.post("team/moved/revoke", json!({"serial_number": later.serial}))
        .await
        .expect(200);
    assert_eq!(
        fetch_entries().await,
        BTreeSet::from([certificate.entry(), later.entry()])
    );
}

#[tokio::test]
async fn a_certificate_from_elsewhere_is_revoked_only_for_a_known_issuer() {
    let (_cluster, root) = start().await;
    root.post("sys/mounts/other", json!({"type": "ssh"}))
        .await
        .expect(204);
    send(root.without_token("GET", "other/krl")).await.expect(404);
    let issued = call(&root, "issue/r", json!({"key_type": "ed25519"})).await;
    let pair = json!({"private_key": issued["private_key"], "public_key": Certificate::of(&issued).terms.public_key});
    root.post("other/config/ca", pair.clone()).await.expect(200);
    root.post("other/roles/r", read(&root, "roles/r").await)
        .await
        .expect(204);
    let sign_elsewhere =
        async || Certificate::of(&root.post("other/sign/r", with_key(json!({}))).await.json()["data"]);
    let (first, second) = (sign_elsewhere().await, sign_elsewhere().await);

    for (request, message) in [
        (json!({"certificate": first.line}), "no issuer of this mount"),
        (
            json!({"certificate": first.terms.public_key}),
            "not a certificate",
        ),
        (json!({"serial_number": first.serial}), "not found"),
        // sshd would reject every login with this number in its KRL.
        (json!({"serial_number": "0", "issuer_ref": "default"}), "not be 0"),
        (json!({}), "set either"),
    ] {
        assert_rejected(&root, "revoke", request, message).await;
    }
    call(&root, "issuers/import/vault", pair.clone()).await;
    call(&root, "revoke", json!({"certificate": first.line})).await;
    call(
        &root,
        "revoke",
        json!({"serial_number": second.serial, "issuer_ref": "vault"}),
    )
    .await;
    let wrong_issuer = json!({"serial_number": second.serial, "issuer_ref": "default"});
    assert_rejected(&root, "revoke", wrong_issuer, "another issuer").await;
    assert_krl_has(&root, &[&first, &second]).await;
    root.delete("ssh/issuer/vault").await.expect(204);
    assert!(krl_entries(&fetch(&root, "krl").await.body).contains(&first.issuer_entry()));
    call(&root, "issuers/import/vault", pair).await;
    assert_krl_has(&root, &[&first, &second]).await;

    let other_krl = send(root.without_token("GET", "other/krl"))
        .await
        .expect(200)
        .body;
    assert_rejected(
        &root,
        "krl/import",
        json!({"krl": STANDARD.encode(&other_krl)}),
        "did not publish",
    )
    .await;
    call(
        &root,
        "krl/import",
        json!({"krl": STANDARD.encode(other_krl), "public_key": first.issuer_key}),
    )
    .await;
}

#[tokio::test]
async fn after_a_restore_the_krl_waits_for_an_import_or_a_confirmation() {
    let (mut cluster, root) = start().await;
    let [early, late] = [sign(&root, json!({})).await, sign(&root, json!({})).await];
    revoke(&root, &early).await;
    let [backup, file] = ["ssh.backup", "krl"].map(|name| cluster.path().join(name).display().to_string());
    cluster.succeed(&["backup", "-o", &backup]);
    call(
        &root,
        "issuers/import",
        json!({"key_type": "ed25519", "set_default": true}),
    )
    .await;
    let of_lost_issuer = sign(&root, json!({})).await;
    revoke(&root, &late).await;
    revoke(&root, &of_lost_issuer).await;
    cluster.succeed(&["ssh", "krl", &file]);
    let published = fs::read(&file).expect("a KRL");

    let root = restore(&mut cluster, &backup).await;
    assert_eq!(read(&root, "revocation-status").await["may_be_missing"], true);
    assert!(
        fetch(&root, "krl")
            .await
            .expect(503)
            .text()
            .contains("revocation import")
    );
    assert!(cluster.succeed(&["status"]).contains("revocation settle"));
    assert_eq!(
        cluster
            .run(&["ssh", "krl", &file, "--timeout", "1s"])
            .status
            .code(),
        Some(6)
    );
    assert_eq!(fs::read(&file).expect("a KRL"), published);
    let response = root
        .post("ssh/revoke", json!({"serial_number": early.serial}))
        .await;
    assert!(response.expect(200).text().contains("do not learn"));
    let truncated = json!({"krl": STANDARD.encode(&published[..published.len() - 8])});
    assert_rejected(&root, "krl/import", truncated, "truncated").await;
    cluster.succeed(&["ssh", "revocations", "import", &file]);
    assert_krl_has(&root, &[&early, &late, &of_lost_issuer]).await;

    let root = restore(&mut cluster, &backup).await;
    fetch(&root, "krl").await.expect(503);
    cluster.succeed(&["ssh", "revocations", "confirm", "--yes"]);
    assert_krl_has(&root, &[&early]).await;
}

#[tokio::test]
async fn a_deleted_issuer_stays_out_after_a_restore() {
    let (mut cluster, root) = start().await;
    let (user, accessor) = root.create_token(json!({})).await;
    let leaked = sign(&user, json!({})).await;
    let next = call(&root, "issuers/import/next", json!({"key_type": "ed25519"})).await;
    let backup = cluster.path().join("ssh.backup").display().to_string();
    cluster.succeed(&["backup", "-o", &backup]);
    root.delete("ssh/issuer/default").await.expect(200);
    assert_eq!(inventory(&root, "", "state").await, ["revoked"]);
    let exposure = cluster.run(&["report", "exposure", &accessor]);
    assert!(
        String::from_utf8_lossy(&exposure.stdout).contains("its CA is revoked"),
        "{exposure:?}"
    );
    let published = fetch(&root, "krl").await.expect(200).body;

    let root = restore(&mut cluster, &backup).await;
    // Neither says anything about the restore.
    call(
        &root,
        "krl/import",
        json!({"krl": STANDARD.encode(foreign_krl(&[]))}),
    )
    .await;
    call(&root, "krl/confirm", json!({"issuer_ref": "next"})).await;
    fetch(&root, "public_keys").await.expect(503);
    for added in [1, 0] {
        let outcome = call(&root, "krl/import", json!({"krl": STANDARD.encode(&published)})).await;
        assert_eq!(outcome["added"], added);
    }
    assert_eq!(next["public_key"], fetch(&root, "public_keys").await.text());
    fetch(&root, "public_key").await.expect(404);
    assert_eq!(
        Vec::from_iter(krl_entries(&fetch(&root, "krl").await.body)),
        [leaked.issuer_entry()]
    );
    assert_rejected(&root, "sign/r", with_key(json!({})), "is revoked").await;
    assert!(
        cluster
            .succeed(&["status"])
            .contains("Role r in ssh/ cannot sign")
    );
    call(&root, "config/issuers", json!({"default": "next"})).await;
    sign(&root, json!({})).await;
    assert_eq!(inventory(&root, "issuer_ref=next", "state").await, ["valid"]);
}

#[tokio::test]
async fn a_revoked_key_or_key_id_loses_its_certificates_and_gets_no_more() {
    let (_cluster, root) = start().await;
    write_role(&root, json!({"allow_user_key_ids": true})).await;
    let other = call(&root, "issuers/import/other", json!({"key_type": "ed25519"})).await;
    assert_rejected(
        &root,
        "revoke-key",
        json!({"public_key": other["public_key"]}),
        "issuer destroy",
    )
    .await;
    call(
        &root,
        "revoke-key",
        json!({"key_id": "kept", "issuer_ref": "other"}),
    )
    .await;
    let kept = sign(&root, json!({"key_id": "kept"})).await;
    for request in [
        json!({"public_key": sample_keys()[5]}),
        json!({"key_id": "ada@example.com"}),
    ] {
        sign(&root, request.clone()).await;
        assert_eq!(
            call(&root, "revoke-key", request.clone()).await["revoked_certificates"],
            1
        );
        assert_rejected(&root, "sign/r", with_key(request), "is revoked").await;
    }
    assert_eq!(
        inventory(&root, "state=valid", "serial_number").await,
        [kept.serial]
    );
    let krl = STANDARD.encode(fetch(&root, "krl").await.expect(200).body);
    let outcome = call(&root, "krl/import", json!({ "krl": krl })).await;
    root.write_policy("import", r#"path "ssh/krl/import" { capabilities = ["update"] }"#)
        .await;
    let (importer, _) = root.create_token(json!({"policies": ["import"]})).await;
    call(&importer, "krl/import", json!({ "krl": krl })).await;
    importer
        .post(
            "ssh/krl/import",
            json!({"krl": STANDARD.encode(foreign_krl(&[]))}),
        )
        .await
        .expect(403);
    assert_eq!([&outcome["entries"], &outcome["added"]], [5, 0]);
}

#[tokio::test]
async fn a_role_can_have_its_short_lived_certificates_reported() {
    let (cluster, root) = start().await;
    let role = json!({"allow_host_certificates": true, "allowed_domains": "*", "not_before_duration": "1d", "expiry_warning": "2h"});
    write_role(&root, role).await;
    sign(
        &root,
        json!({"cert_type": "host", "valid_principals": "a.test", "ttl": "1h"}),
    )
    .await;
    eventually("it is reported", TIMEOUT, async || {
        let health = cluster.client().certificate_health().await.expect("a status");
        let count = health.status.without_successor.len();
        (count == 1).then_some(()).ok_or(count.to_string())
    })
    .await;
}

#[tokio::test]
async fn after_a_wrong_time_the_krl_is_dated_right_and_its_version_rises_across_a_restore() {
    let version_and_date = async |cluster: &TestCluster| {
        let krl = fetch(&Vault::root(cluster), "krl").await.expect(200);
        [12, 20].map(|start| u64::from_be_bytes(krl.body[start..start + 8].try_into().expect("8 bytes")))
    };
    let (mut cluster, _) = start().await;
    let backup = cluster.path().join("backup").display().to_string();
    cluster.succeed(&["backup", &backup]);
    // The first list has a wrong time, and its bytes expire before the second.
    let mut versions = Vec::new();
    for days in [10, 500] {
        cluster.advance_clock_s(days * DAY_S).await;
        versions.push(version_and_date(&cluster).await[0]);
    }
    cluster.correct_time_s(510 * DAY_S).await;
    let [version, date_s] = version_and_date(&cluster).await;
    assert_from_now(&json!(date_s), 0);
    call(&restore(&mut cluster, &backup).await, "krl/confirm", json!({})).await;
    versions.extend([version, version_and_date(&cluster).await[0]]);
    assert!(
        versions.is_sorted_by(|earlier, later| earlier < later),
        "{versions:?}"
    );
}
