//! Which names a role allows.

use super::{certificate, csr, merged, request, write_open_role, write_role};
use crate::engines::pki::{assert_rejected, call_at, start_with_root, text};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};

const NOT_ALLOWED: &str = "not allowed by this role";

/// Asserts that the role `r` treats a name alike as a common name and as an alternative name, in a field and in a CSR.
async fn assert_allows(vault: &Vault, name: &str, is_allowed: bool) {
    let kind = if name.contains('@') { "email" } else { "dns" };
    for (path, body) in [
        (
            "issue/r",
            json!({"common_name": name, "exclude_cn_from_sans": true}),
        ),
        ("issue/r", json!({"alt_names": name})),
        (
            "sign/r",
            json!({"csr": csr(json!({"cn": name})), "exclude_cn_from_sans": true}),
        ),
        ("sign/r", json!({"csr": csr(json!({kind: [name]}))})),
    ] {
        let response = vault.post(&format!("pki/{path}"), body.clone()).await;
        let status = if is_allowed { 200 } else { 400 };
        assert_eq!(response.status, status, "{name}: {body}: {}", response.text());
    }
}

#[tokio::test]
async fn names_in_fields_and_in_csrs_get_the_same_checks() {
    let (_cluster, root, _) = start_with_root().await;
    let base = json!({"allowed_domains": "example.com,web-*.example.org", "require_cn": false});
    let cases: [(Value, &[&str], &[&str]); 7] = [
        (
            json!({}),
            &["localhost", "localdomain"],
            &["example.com", "a.example.com", "a.localhost"],
        ),
        (json!({"allow_localhost": false}), &[], &["localhost"]),
        (
            json!({"allow_bare_domains": true}),
            &["example.com", "EXAMPLE.com", "ada@example.com"],
            &[
                "a.example.com",
                "*.example.com",
                "example.com.evil.test",
                "example.com@evil.test",
            ],
        ),
        (
            json!({"allow_subdomains": true}),
            &[
                "a.b.example.com",
                "*.example.com",
                "a*.example.com",
                "ada@a.example.com",
            ],
            &[
                "example.com",
                "badexample.com",
                "a.*.example.com",
                "a@*.example.com",
                "a_b.example.com",
            ],
        ),
        (
            json!({"allow_subdomains": true, "allow_glob_domains": true, "allow_wildcard_certificates": false}),
            &["a.example.com", "web-1.example.org", "WEB-1.a.example.org"],
            &[
                "*.example.com",
                "a*.example.com",
                "web-a*.example.org",
                "db-1.example.org",
            ],
        ),
        (
            json!({"allow_any_name": true}),
            &["a.test", "*.test"],
            &["a b", "-a.test", "*.*.test", "a@b@c"],
        ),
        (
            json!({"allow_subdomains": true, "enforce_hostnames": false}),
            &["a.example.com"],
            &[
                "evil.test\0.example.com",
                "evil.test\n.example.com",
                "@a.example.com",
            ],
        ),
    ];
    for (settings, allowed, denied) in cases {
        write_role(&root, merged(base.clone(), settings)).await;
        for (names, is_allowed) in [(allowed, true), (denied, false)] {
            for name in names {
                assert_allows(&root, name, is_allowed).await;
            }
        }
    }
    for content in [
        json!({"dns": ["evil.test@a.example.com"]}),
        json!({"email": ["a.example.com"]}),
    ] {
        assert_rejected(&root, "sign/r", json!({"csr": csr(content)}), NOT_ALLOWED).await;
    }
    let view = certificate(&root, "issue/r", json!({"common_name": "a b.example.com"})).await;
    assert_eq!(
        (&view["subject"], &view["names"]),
        (&json!("CN=a b.example.com"), &json!([]))
    );
    let view = certificate(&root, "issue/r", json!({"common_name": "bücher.example.com"})).await;
    assert_eq!(view["names"], json!(["dns:xn--bcher-kva.example.com"]));
    assert_rejected(&root, "issue/r", json!({"alt_names": "ü@a.example.com"}), "ASCII").await;
    let names: Vec<String> = (0..5_000).map(|number| format!("{number}.example.com")).collect();
    assert_rejected(
        &root,
        "issue/r",
        json!({"alt_names": names.join(",")}),
        "more than 4096",
    )
    .await;
}

#[tokio::test]
async fn a_role_decides_where_the_names_come_from() {
    let (_cluster, root, _) = start_with_root().await;
    let content = json!({"cn": "cn.csr", "dns": ["san.csr"], "serial": "csr", "o": "Chosen"});
    let body = json!({"csr": csr(content), "common_name": "cn.field", "alt_names": "san.field"});
    let serials = json!({"allowed_serial_numbers": "*"});
    for (settings, subject, names) in [
        (
            json!({}),
            "CN=cn.csr, serialNumber=csr",
            ["dns:cn.csr", "dns:san.csr"],
        ),
        (
            json!({"use_csr_common_name": false, "serial_number_source": "json"}),
            "CN=cn.field",
            ["dns:cn.field", "dns:san.csr"],
        ),
        (
            json!({"use_csr_sans": false}),
            "CN=cn.csr, serialNumber=csr",
            ["dns:cn.csr", "dns:san.field"],
        ),
    ] {
        write_open_role(&root, merged(serials.clone(), settings)).await;
        let view = certificate(&root, "sign/r", body.clone()).await;
        assert_eq!((text(&view["subject"]), &view["names"]), (subject, &json!(names)));
    }
    assert_rejected(
        &root,
        "issue/r",
        json!({"alt_names": "a.test"}),
        "common_name field is required",
    )
    .await;

    write_open_role(&root, json!({"cn_validations": "email"})).await;
    assert_rejected(&root, "issue/r", request(json!({})), NOT_ALLOWED).await;
    let view = certificate(&root, "issue/r", json!({"common_name": "ada@a.test"})).await;
    assert_eq!(view["names"], json!(["email:ada@a.test"]));
    write_role(&root, json!({"cn_validations": "disabled"})).await;
    assert_rejected(&root, "issue/r", request(json!({})), "subject alternate name").await;
    let view = certificate(&root, "issue/r", request(json!({"exclude_cn_from_sans": true}))).await;
    assert_eq!(view["names"], json!([]));
}

#[tokio::test]
async fn other_kinds_of_names_need_their_own_setting() {
    let (_cluster, root, _) = start_with_root().await;
    let allowing = json!({
        "allowed_uri_sans": "spiffe://prod/*", "allowed_other_sans": "1.2.3.4;UTF8:*@corp",
        "allowed_serial_numbers": "dev-*", "allowed_user_ids": "Ada,bot-*",
    });
    let cases = [
        (
            "ip_sans",
            "192.0.2.1",
            json!({"ip": ["192.0.2.1"]}),
            "192.0.2.256",
            "ip:192.0.2.1",
        ),
        (
            "uri_sans",
            "spiffe://prod/a",
            json!({"uri": ["spiffe://prod/a"]}),
            "spiffe://dev/a",
            "uri:spiffe://prod/a",
        ),
        (
            "other_sans",
            "1.2.3.4;utf-8:a@corp",
            json!({"other": ["a@corp"]}),
            "1.2.3.5;UTF8:a@corp",
            "other:1.2.3.4:a@corp",
        ),
        (
            "serial_number",
            "dev-1",
            json!({"serial": "dev-1"}),
            "1",
            "serialNumber=dev-1",
        ),
        ("user_ids", "ada", json!({"uid": "ada"}), "bot-1,bob", "=ada"),
    ];
    for (field, value, content, denied_value, expected) in cases {
        let with_csr = json!({"csr": csr(merged(json!({"cn": "a.test"}), content))});
        let requests = [("issue/r", request(json!({field: value}))), ("sign/r", with_csr)];
        write_open_role(&root, json!({"allow_ip_sans": false})).await;
        for (path, body) in requests.clone() {
            assert_rejected(&root, path, body, "not allowed").await;
        }
        write_open_role(&root, allowing.clone()).await;
        for (path, body) in requests {
            let view = certificate(&root, path, body).await;
            assert!(view.to_string().contains(expected), "{field}: {view}");
        }
        root.post("pki/issue/r", request(json!({field: denied_value})))
            .await
            .expect(400);
    }
    let rewritten = request(json!({"uri_sans": "spiffe://prod/a b"}));
    assert_rejected(&root, "issue/r", rewritten, "not a valid URI").await;
    write_open_role(&root, json!({"use_csr_sans": false})).await;
    let unused = json!({"csr": csr(json!({"cn": "a.test", "uri": ["spiffe://prod:x/"]}))});
    assert_rejected(&root, "sign/r", unused, "not a valid URI").await;
}

#[tokio::test]
async fn the_values_of_templates_are_literal() {
    let (_cluster, root, _) = start_with_root().await;
    root.write_policy("issue", r#"path "pki/*" { capabilities = ["update"] }"#)
        .await;
    call_at(&root, "sys/auth/userpass", json!({"type": "userpass"})).await;
    let user = json!({"password": "secret", "token_policies": "issue"});
    call_at(&root, "auth/userpass/users/ada", user).await;
    let login = root
        .post("auth/userpass/login/ada", json!({"password": "secret"}))
        .await;
    let auth = login.expect(200).json()["auth"].take();
    let ada = root.with(text(&auth["client_token"]));
    let entity = format!("identity/entity/id/{}", text(&auth["entity_id"]));
    let settings = json!({
        "allowed_domains": ["{{identity.entity.metadata.team}}.example.com", "{{identity.entity.metadata.team}}", "fixed.test"],
        "allowed_uri_sans": "spiffe://prod/{{identity.entity.metadata.team}}/*",
        "allow_bare_domains": true, "allow_glob_domains": true, "allow_subdomains": true, "require_cn": false,
    });
    let templated = json!({"allowed_domains_template": true, "allowed_uri_sans_template": true});
    let uri = json!({"uri_sans": "spiffe://prod/web/a"});

    call_at(&root, &entity, json!({"metadata": {"team": "web"}})).await;
    write_role(&root, settings.clone()).await;
    assert_allows(&ada, "web.example.com", false).await;
    assert_rejected(&ada, "issue/r", uri.clone(), NOT_ALLOWED).await;
    write_role(&root, merged(settings, templated)).await;
    assert_allows(&ada, "web.example.com", true).await;
    assert_allows(&ada, "db.example.com", false).await;
    assert_allows(&root, "web.example.com", false).await;
    assert_eq!(
        certificate(&ada, "issue/r", uri.clone()).await["names"],
        json!(["uri:spiffe://prod/web/a"])
    );

    for team in ["*", "", "db,web"] {
        call_at(&root, &entity, json!({"metadata": {"team": team}})).await;
        for name in ["web.example.com", "*.example.com", "evil.test."] {
            assert_allows(&ada, name, false).await;
        }
        assert_rejected(&ada, "issue/r", uri.clone(), NOT_ALLOWED).await;
        assert_allows(&ada, "fixed.test", true).await;
    }
}

#[tokio::test]
async fn a_policy_restricts_each_alternative_name() {
    let (_cluster, root, _) = start_with_root().await;
    write_open_role(&root, json!({"require_cn": false})).await;
    let policy = r#"path "pki/issue/r" {
        capabilities = ["update"]
        allowed_parameters = { alt_names = ["*.example.com"] }
    }"#;
    let client = crate::engines::pki::token_with(&root, policy).await;
    for (names, status) in [
        ("a.example.com,b.example.com", 200),
        ("evil.test,a.example.com", 403),
    ] {
        client
            .post("pki/issue/r", json!({"alt_names": names}))
            .await
            .expect(status);
    }
}
