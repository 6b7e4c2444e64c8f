//! JWT authentication in the CRUD API: which tokens are accepted, with which scopes, and the errors for all
//! others.

use super::caller::{Crud, Provider, assert_error, audited_writes};
use conclave_testkit::{TestCluster, setec::Setec, signer::Signer};
use futures::future::join_all;
use reqwest::{Method, header::AUTHORIZATION};
use serde_json::{Value, json};

const URI: &str = "openbao+kv2://secret/app/api";

#[tokio::test]
async fn a_token_is_limited_by_its_scopes_and_grants() {
    let provider = Provider::start().await;
    let cluster = TestCluster::builder()
        .nodes(3)
        .production()
        .setting("crud.issuer", provider.url())
        .setting("limits.unknown_keys_per_s_per_source", "1")
        .setting("crud.provider_authority", &provider.ca_file().to_string_lossy())
        .grant(
            "jwt:ann",
            &["get", "info", "put", "activate", "delete"],
            &["app/*"],
        )
        .start()
        .await;
    let nobody = Crud::anonymous(&cluster);
    let ann = nobody.with(&provider.token("ann"));
    let written = ann
        .write(&format!("{URI}#token"), json!("s3cret"))
        .await
        .expect(200)
        .json();
    assert_eq!(written, json!({"uri": format!("{URI}#token"), "version": 1}));
    for node in 0..3 {
        let read = ann.at(node).read(URI).await.expect(200).json();
        assert_eq!(read, json!({"value": {"token": "s3cret"}, "version": 1}));
    }
    // Other APIs read the same value. A client certificate is ignored if there is a token.
    let administrator = Setec::administrator(&cluster);
    let get = administrator
        .json("get", json!({"Name": "app/api"}))
        .await
        .expect(200);
    assert_eq!(get.value().0, br#"{"token":"s3cret"}"#);

    let with = |name: &str, value: Value| {
        let mut claims = provider.claims("ann", "openid secrets.read");
        claims[name] = value;
        nobody.with(&provider.signer.sign(&claims))
    };
    // Scopes may be a string or a list, in either claim.
    for (claim, scopes) in [
        ("scope", json!("secrets.write openid")),
        ("scope", json!(["openid", "secrets.write"])),
        ("scp", json!(["secrets.write"])),
        ("scp", json!("secrets.write")),
    ] {
        with(claim, scopes).write(URI, json!({"a": 1})).await.expect(200);
    }
    for lacking in [
        json!(""),
        json!(null),
        json!("secrets.writer"),
        json!({"secrets.write": true}),
        json!(7),
    ] {
        let response = with("scope", lacking).write(URI, json!({"a": 2})).await;
        assert_error(&response, 403, "INSUFFICIENT_SCOPE");
        assert!(
            response
                .header("www-authenticate")
                .contains("scope=\"secrets.write\"")
        );
    }
    // The audience is checked only if the token has one.
    for audience in [json!(["other", "crud.secrets"]), json!(null), json!([])] {
        with("aud", audience).read(URI).await.expect(200);
    }
    assert_error(
        &ann.write("openbao://secret/other", json!("x")).await,
        403,
        "SECRET_AUTHZ_FAILED",
    );
    let bob = nobody.with(&provider.token("bob"));
    assert_error(&bob.read(URI).await, 403, "SECRET_AUTHZ_FAILED");
    assert_error(&nobody.with("").read(URI).await, 401, "UNAUTHENTICATED");
    let missing = nobody.read(URI).await;
    assert_error(&missing, 401, "UNAUTHENTICATED");
    assert_eq!(missing.header("www-authenticate"), "Bearer");

    invalid_tokens_are_rejected(&provider, &nobody).await;

    // No rejected write created a version.
    let versions = ann.get("/versions", &[("uri", URI)]).await.expect(200).json();
    assert_eq!(versions["current_version"], 5, "{versions}");
    let listed = |arguments: &[&str]| {
        let line = [&["--json", "audit", "list", "--subject"], arguments].concat();
        cluster.succeed(&line)
    };
    let denied = listed(&["bob", "--purpose", "read", "--effect", "deny"]);
    let denied: Value = serde_json::from_str(denied.trim()).expect("one audit entry");
    assert_eq!(
        (
            &denied["decided_by"],
            &denied["resource_ref"],
            &denied["principal"]
        ),
        (&json!("grants"), &json!(URI), &json!("jwt:bob"))
    );
    let permitted = ["--subject", "ann", "--purpose", "write", "--effect", "permit"];
    assert_eq!(audited_writes(&cluster, &permitted).len(), 5);
    let scopes = listed(&["ann", "--purpose", "write", "--effect", "deny"]);
    assert!(scopes.contains(r#""decided_by":"scope""#), "{scopes}");
    assert!(
        !cluster.logs().contains(&provider.token("ann")[..60]),
        "no token is logged"
    );

    // Tokens with unknown key IDs cause only a limited number of JWKS fetches, and do not affect other
    // callers.
    let made_up = (0..30).map(|number| {
        let token = Signer::new(&format!("made-up-{number}")).sign(&provider.claims("ann", "secrets.read"));
        let guesser = nobody.at(0).with(&token);
        async move { guesser.read(URI).await }
    });
    for response in join_all(made_up).await {
        assert_ne!(response.status, 200, "{}", response.text());
    }
    let guess = Signer::new("made-up").sign(&provider.claims("ann", "secrets.read"));
    let response = nobody.at(0).with(&guess).read(URI).await;
    assert_eq!(response.status, 429, "{}", response.text());
    ann.at(0).read(URI).await.expect(200);

    // Cached keys keep working while the provider is down, but a new key cannot be fetched.
    let later = Signer::new("two").sign(&provider.claims("ann", "secrets.read"));
    let token = provider.token("ann");
    drop(provider);
    nobody.with(&token).read(URI).await.expect(200);
    assert_error(&nobody.at(1).with(&later).read(URI).await, 503, "IDP_UNAVAILABLE");
}

/// Checks that every node rejects each invalid token with the reason.
async fn invalid_tokens_are_rejected(provider: &Provider, nobody: &Crud) {
    let good = provider.claims("ann", "secrets.read");
    let signer = &provider.signer;
    let now_s = good["iat"].as_u64().expect("a time");
    let with = |name: &str, value: Value| {
        let mut claims = good.clone();
        claims[name] = value;
        signer.sign(&claims)
    };
    let signed = signer.sign(&good);
    let (head, _) = signed.rsplit_once('.').expect("three parts");
    let claims = good.to_string();
    for (number, (token, words)) in [
        (
            signer.sign_with(&json!({"alg": "none"}), &claims),
            "unexpected algorithm",
        ),
        (
            signer.sign_with(&json!({"alg": "HS256", "kid": "one"}), &claims),
            "unexpected algorithm",
        ),
        (
            signer.sign_with(&json!({"alg": "ES256", "kid": "one", "crit": ["exp"]}), &claims),
            "critical",
        ),
        (
            signer.sign_with(&json!({"alg": "ES256", "kid": "one"}), "[]"),
            "not a JSON object",
        ),
        (with("aud", json!("other")), "audience"),
        (with("aud", json!([7])), "audience"),
        (with("iss", json!("https://other.example")), "issuer"),
        (with("iss", json!(null)), "issuer"),
        (with("nbf", json!(now_s + 3_600)), "not yet valid"),
        (with("iat", json!(now_s + 3_600)), "claim"),
        (with("exp", json!(now_s - 3_600)), "expired"),
        (with("exp", json!("soon")), "must be a number"),
        (with("sub", json!(7)), "subject"),
        (with("sub", json!("")), "subject"),
        (with("sub", json!(null)), "subject"),
        (with("sub", json!("a".repeat(2_000))), "subject"),
        (Signer::new("one").sign(&good), "signature"),
        (format!("{head}."), "signature"),
        (format!("{head}.AAAA"), "signature"),
        (format!("{signed}.x"), "malformed"),
        (head.to_owned(), "malformed"),
        ("no.jwt".to_owned(), "malformed"),
        ("..".to_owned(), "malformed"),
        ("opaque".to_owned(), "malformed"),
    ]
    .into_iter()
    .enumerate()
    {
        let response = nobody.with(&token).at(number % 3).read(URI).await;
        assert_error(&response, 401, "INVALID_TOKEN");
        assert!(response.text().contains(words), "{words}: {}", response.text());
        assert!(response.header("www-authenticate").contains("invalid_token"));
    }
    // Other authentication schemes are not accepted.
    let basic = nobody.request(Method::GET, "/value", &[("uri", URI)]);
    let basic = basic.header(AUTHORIZATION, "Basic YW5uOmFubg==");
    assert_error(
        &conclave_testkit::setec::send(basic).await,
        401,
        "UNAUTHENTICATED",
    );
}
