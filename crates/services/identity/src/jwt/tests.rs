//! Tests of JWT verification, with configured keys and with mock providers that work or misbehave.

use super::{
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    *,
};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// Example keys and tokens from the RFCs, which other implementations signed.
const RFC_EXAMPLES: [(&str, &str); 2] = [
    (
        r#"{"kty":"RSA","n":"ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ","e":"AQAB"}"#,
        "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw",
    ),
    (
        r#"{"kty":"EC","crv":"P-256","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}"#,
        "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q",
    ),
];

fn verify_with(text: &str, keys: &[PublicKey]) -> Result<Claims, JwtError> {
    Jwt::read(text)?.verify(keys, &Algorithm::ALL)
}

fn test_deadline() -> Instant {
    Instant::now() + Duration::from_secs(4)
}

#[test]
fn tokens_from_other_implementations_verify() {
    for (key, jwt) in RFC_EXAMPLES {
        let set = format!(r#"{{"keys":[{key}]}}"#);
        let keys = PublicKey::all_from_jwks(set.as_bytes()).unwrap();
        let claims = verify_with(jwt, &keys).unwrap();
        assert_eq!(claims.text("iss"), Some("joe"));
        assert_eq!(claims.get("http://example.com/is_root"), Some(&json!(true)));
    }
}

#[test]
fn only_tokens_signed_by_a_known_key_verify() {
    let claims = json!({"sub": "ann"});
    for signer in [Signer::new("one"), Signer::rsa("one")] {
        let (jwt, key) = (signer.sign(&claims), PublicKey::from_pem(&signer.pem()).unwrap());
        let keys = [key];
        assert_eq!(verify_with(&jwt, &keys).unwrap().text("sub"), Some("ann"));
        let refused = |jwt: &str| verify_with(jwt, &keys).unwrap_err();
        let text = claims.to_string();
        let header = |header: Value| refused(&signer.sign_with(&header, &text));
        // `none`, HMAC and unsupported algorithms are rejected, whatever the signature.
        for algorithm in ["none", "None", "", "HS256", "HS512", "ES512", "RSA-OAEP"] {
            assert_eq!(
                header(json!({"alg": algorithm})),
                JwtError::Algorithm,
                "{algorithm}"
            );
        }
        assert_eq!(header(json!({"alg": "PS256"})), JwtError::UnknownKey);
        assert_eq!(header(json!({"alg": "EdDSA"})), JwtError::UnknownKey);
        let critical = json!({"alg": "RS256", "crit": ["b64"], "b64": false});
        assert_eq!(header(critical), JwtError::Critical);
        for malformed in [
            "",
            ".",
            "..",
            "a.b.c",
            "{}.{}.{}",
            &jwt.replace('.', ""),
            &format!("{jwt}.a"),
        ] {
            assert_eq!(refused(malformed), JwtError::Malformed, "{malformed}");
        }
        // A different payload under the same signature, and an empty signature.
        let other = signer.sign(&json!({"sub": "bob"}));
        let (signed, _) = other.rsplit_once('.').unwrap();
        let (_, signature) = jwt.rsplit_once('.').unwrap();
        for forged in [format!("{signed}.{signature}"), format!("{signed}.")] {
            assert!(matches!(
                refused(&forged),
                JwtError::Signature | JwtError::UnknownKey
            ));
        }
        let list = signer.sign_with(&json!({"alg": algorithm_of(&jwt)}), "[1]");
        assert_eq!(refused(&list), JwtError::Claims);
        // The algorithm must be among the allowed ones.
        let jwt = Jwt::read(&jwt).unwrap();
        assert_eq!(
            jwt.verify(&keys, &[Algorithm::EdDsa]).unwrap_err(),
            JwtError::Algorithm
        );
    }
    let long = format!("{}.a.b", "a".repeat(1 << 20));
    assert_eq!(verify_with(&long, &[]).unwrap_err(), JwtError::TooLong);
}

fn algorithm_of(jwt: &str) -> &'static str {
    if jwt.len() > 300 { "RS256" } else { "ES256" }
}

#[test]
fn keys_are_read_from_pem() {
    assert!(PublicKey::from_pem(&Signer::new("a").pem()).is_ok());
    assert!(PublicKey::from_pem(&Signer::rsa("a").pem()).is_ok());
    let certificate = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    assert!(PublicKey::from_pem(&certificate.cert.pem()).is_ok());
    for none in ["", "a", &certificate.signing_key.serialize_pem()] {
        assert_eq!(PublicKey::from_pem(none), Err(KeyError::NoPem), "{none}");
    }
}

/// The responses of a JWKS server, which a test may change.
struct MockKeySet(Arc<Mutex<Value>>);

impl MockKeySet {
    fn of(signers: &[&Signer]) -> Self {
        Self(Arc::new(Mutex::new(Self::keys(signers))))
    }

    fn keys(signers: &[&Signer]) -> Value {
        let keys: Vec<Value> = signers.iter().map(|signer| signer.jwk()).collect();
        json!({ "keys": keys })
    }

    async fn serve(&self) -> MockProviderServer {
        let set = self.0.clone();
        MockProviderServer::start(move |question: ProviderRequest| {
            // Kubernetes serves its keys only with this type.
            assert!(
                question.headers["accept"]
                    .to_str()
                    .unwrap()
                    .contains("application/jwk-set+json")
            );
            let set = set.lock().unwrap().to_string();
            async move { Reply::of(set) }
        })
        .await
    }
}

fn jwks_at(provider: &MockProviderServer) -> VerificationKeys {
    let site = ProviderUrl::new(&format!("{}/keys", provider.url), &provider.authority).unwrap();
    VerificationKeys::Published(KeySource::Jwks(site))
}

async fn verify_cached(
    providers: &ProviderCache,
    keys: &VerificationKeys,
    jwt: &str,
) -> Result<Claims, VerifyError> {
    let jwt = Jwt::read(jwt)?;
    providers
        .verify(&jwt, keys, &Algorithm::ALL, test_deadline())
        .await
}

#[tokio::test]
async fn published_keys_are_cached_and_refreshed_at_a_bounded_rate() {
    let (old, new) = (Signer::new("old"), Signer::new("new"));
    let set = MockKeySet::of(&[&old]);
    let provider = set.serve().await;
    let (providers, keys) = (ProviderCache::default(), jwks_at(&provider));
    let (by_old, by_new) = (old.sign(&json!({"sub": "a"})), new.sign(&json!({"sub": "a"})));
    let all = (0..50).map(|_| verify_cached(&providers, &keys, &by_old));
    assert!(futures::future::join_all(all).await.iter().all(Result::is_ok));
    assert_eq!(provider.request_count(), 1);

    // After a rotation, one fetch serves all logins with the new key, and the old key is rejected.
    *set.0.lock().unwrap() = MockKeySet::keys(&[&new]);
    let all = (0..50).map(|_| verify_cached(&providers, &keys, &by_new));
    assert!(futures::future::join_all(all).await.iter().all(Result::is_ok));
    assert_eq!(provider.request_count(), 2);
    let gone = verify_cached(&providers, &keys, &by_old).await;
    assert!(matches!(gone, Err(VerifyError::Jwt(JwtError::UnknownKey))));

    // Forged tokens cause only a few fetches, and a token with a cached key waits for none.
    let before = provider.request_count();
    let forger = Signer::new("forged").sign(&json!({}));
    let storm = (0..40).map(|_| verify_cached(&providers, &keys, &forger));
    let storm = futures::future::join_all(storm);
    let honest = async {
        assert!(verify_cached(&providers, &keys, &by_new).await.is_ok());
        assert_eq!(
            provider.request_count(),
            before,
            "it waited for no request to the provider"
        );
    };
    let (refused, ()) = futures::join!(storm, honest);
    assert!(refused.iter().all(Result::is_err));
    assert!(
        provider.request_count() - before <= 2,
        "{}",
        provider.request_count() - before
    );
}

#[tokio::test]
async fn a_key_that_is_replaced_under_its_id_is_fetched_at_a_bounded_rate() {
    let (old, new) = (Signer::new("same"), Signer::new("same"));
    let set = MockKeySet::of(&[&old]);
    let provider = set.serve().await;
    let (providers, keys) = (ProviderCache::default(), jwks_at(&provider));
    let (by_old, by_new) = (old.sign(&json!({})), new.sign(&json!({})));
    verify_cached(&providers, &keys, &by_old).await.unwrap();
    *set.0.lock().unwrap() = MockKeySet::keys(&[&new]);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(11)).await;
    tokio::time::resume();
    verify_cached(&providers, &keys, &by_new).await.unwrap();
    for _ in 0..20 {
        let withdrawn = verify_cached(&providers, &keys, &by_old).await;
        assert!(matches!(withdrawn, Err(VerifyError::Jwt(JwtError::Signature))));
    }
    assert_eq!(provider.request_count(), 2);
}

#[tokio::test]
async fn errors_name_the_provider_and_never_quote_its_response() {
    let hidden = "what lies at an inner address";
    for (reply, words) in [
        (Reply::of(hidden), "not a JSON Web Key Set"),
        (Reply::of(r#"{"keys": "hidden"}"#), "not a JSON Web Key Set"),
        (Reply::with(500, hidden), "responded with 500"),
        (
            Reply {
                status: 302,
                location: Some("http://127.0.0.1:1/elsewhere".to_owned()),
                body: String::new(),
            },
            "redirect",
        ),
        (Reply::of("a".repeat((1 << 20) + 1)), "more than"),
    ] {
        let reply = Arc::new(Mutex::new(Some(reply)));
        let provider = MockProviderServer::start(move |_: ProviderRequest| {
            let reply = reply
                .lock()
                .unwrap()
                .take()
                .expect("the provider gets one request");
            async move { reply }
        })
        .await;
        let jwt = Signer::new("a").sign(&json!({}));
        let error = verify_cached(&ProviderCache::default(), &jwks_at(&provider), &jwt).await;
        let error = error.unwrap_err().to_string();
        assert!(
            error.starts_with("127.0.0.1:") && error.contains(words),
            "{error}"
        );
        assert!(!error.contains("hidden") && !error.contains("inner"), "{error}");
    }
}

#[tokio::test]
async fn a_hung_provider_delays_no_other_login() {
    let hanging = MockProviderServer::start(|_: ProviderRequest| std::future::pending::<Reply>()).await;
    let signer = Signer::new("a");
    let living = MockKeySet::of(&[&signer]).serve().await;
    let (providers, jwt) = (ProviderCache::default(), signer.sign(&json!({})));
    let (hanging_keys, living_keys) = (jwks_at(&hanging), jwks_at(&living));
    let still_waiting = Cell::new(200);
    let storm = (0..still_waiting.get()).map(|_| async {
        let refused = verify_cached(&providers, &hanging_keys, &jwt).await;
        still_waiting.set(still_waiting.get() - 1);
        refused
    });
    let storm = futures::future::join_all(storm);
    let other = async {
        assert!(verify_cached(&providers, &living_keys, &jwt).await.is_ok());
        assert!(still_waiting.get() > 0, "it finished before the others timed out");
    };
    let (refused, ()) = futures::join!(storm, other);
    let is_providers = |refused: &Result<_, _>| matches!(refused, Err(VerifyError::Provider(_)));
    assert!(refused.iter().all(is_providers));
    assert_eq!(hanging.request_count(), 1, "one request for all");
}

#[tokio::test]
async fn discovery_finds_an_issuers_keys() {
    let signer = Signer::new("a");
    let set = MockKeySet::keys(&[&signer]).to_string();
    let document = Arc::new(Mutex::new(json!({})));
    let served_document = document.clone();
    let provider = MockProviderServer::start_with_tls(move |question: ProviderRequest| {
        let reply = match question.path.as_str() {
            "/realm/.well-known/openid-configuration" => served_document.lock().unwrap().to_string(),
            "/keys" => set.clone(),
            path => panic!("{path} was requested"),
        };
        async move { Reply::of(reply) }
    })
    .await;
    let issuer = format!("{}/realm", provider.url);
    let published = |authority: &str| {
        let site = ProviderUrl::new(&issuer, authority).unwrap();
        KeySource::Issuer(site, issuer.as_str().into())
    };
    let jwt = signer.sign(&json!({"sub": "ann"}));
    let keys = format!("{}/keys", provider.url);
    for (configuration, is_good) in [
        (
            json!({"issuer": issuer, "jwks_uri": keys, "token_endpoint": keys}),
            true,
        ),
        (
            json!({"issuer": "https://other.example", "jwks_uri": keys}),
            false,
        ),
        (
            json!({"issuer": issuer, "jwks_uri": "http://127.0.0.1:1/"}),
            false,
        ),
        (json!({"issuer": issuer, "jwks_uri": "file:///etc/passwd"}), false),
        (json!({"issuer": issuer}), false),
    ] {
        *document.lock().unwrap() = configuration.clone();
        let providers = ProviderCache::default();
        let at = published(&provider.authority);
        let verified = verify_cached(&providers, &VerificationKeys::Published(at.clone()), &jwt).await;
        assert_eq!(verified.is_ok(), is_good, "{configuration}");
        if is_good {
            let endpoints = providers.endpoints(&at, test_deadline()).await.unwrap();
            assert!(endpoints.token.is_some() && endpoints.user_info.is_none());
        }
    }

    // The provider's certificate must chain to the configured CA.
    let other = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let untrusted = VerificationKeys::Published(published(&other.cert.pem()));
    let error = verify_cached(&ProviderCache::default(), &untrusted, &jwt)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("is unreachable"), "{error}");
}

#[test]
fn provider_urls_are_validated() {
    let site = |address: &str| ProviderUrl::new(address, "");
    assert!(site("https://idp.example/realms/a").unwrap().is_encrypted());
    assert!(!site("http://10.0.0.1:8080").unwrap().is_encrypted());
    for none in [
        "",
        "idp.example",
        "file:///etc/passwd",
        "ftp://a",
        "https://",
        "unix:/run/a",
    ] {
        assert_eq!(site(none), Err(ProviderUrlError::Address), "{none}");
    }
    assert_eq!(
        ProviderUrl::new("https://a", "no PEM"),
        Err(ProviderUrlError::Authority)
    );
}

#[tokio::test]
async fn an_id_token_must_be_issued_for_this_client() {
    let signer = Arc::new(Signer::rsa("one"));
    let (token_claims, keys) = (Arc::new(Mutex::new(json!({}))), MockKeySet::keys(&[&signer]));
    let (served_claims, url) = (token_claims.clone(), Arc::new(Mutex::new(String::new())));
    let own = url.clone();
    let provider = MockProviderServer::start(move |question: ProviderRequest| {
        let url = own.lock().unwrap().clone();
        let reply = match (question.method.as_str(), question.path.as_str()) {
            ("GET", "/.well-known/openid-configuration") => {
                let [jwks, token] = ["keys", "token"].map(|path| format!("{url}/{path}"));
                json!({"issuer": url, "jwks_uri": jwks, "token_endpoint": token,
                    "token_endpoint_auth_methods_supported": ["client_secret_post"]})
            }
            ("GET", "/keys") => keys.clone(),
            ("POST", "/token") => {
                assert!(question.body.contains("client_secret=secret") && question.authorization.is_empty());
                json!({"id_token": signer.sign(&served_claims.lock().unwrap())})
            }
            (method, path) => panic!("{method} {path}"),
        };
        async move { Reply::of(reply) }
    })
    .await;
    *url.lock().unwrap() = provider.url.clone();
    let at = KeySource::Issuer(
        ProviderUrl::new(&provider.url, "").unwrap(),
        provider.url.as_str().into(),
    );
    let client = Client {
        at: &at,
        id: "us",
        secret: "secret",
        algorithms: &[Algorithm::Rs256],
    };
    let (providers, attempt) = (
        ProviderCache::default(),
        OidcLoginAttempt::new("http://localhost/".to_owned(), 60),
    );
    // The issuer learns the nonce from the authorization URL.
    let nonce = serde_json::to_value(&attempt).unwrap()["nonce"].clone();
    const NOW_S: i64 = 1_800_000_000;
    let good = json!({"iss": provider.url, "sub": "ann", "aud": "us", "iat": NOW_S, "exp": NOW_S + 60, "nonce": nonce,
        "auth_time": NOW_S - 60});
    let verified = async |changed: &[(&str, Value)]| {
        let mut claims = good.clone();
        for (name, value) in changed {
            claims[*name] = value.clone();
        }
        *token_claims.lock().unwrap() = claims;
        let tokens = client
            .exchange(&providers, &attempt, "code", test_deadline())
            .await
            .unwrap();
        let now = (NOW_S, test_deadline());
        client.verify(&providers, &tokens, Some(&attempt), &[], now).await
    };
    for good in [
        &[][..],
        &[("azp", json!("us"))],
        &[("aud", json!(["us", "them"])), ("azp", json!("us"))],
        &[("aud", json!("them")), ("azp", json!("us"))],
    ] {
        assert_eq!(verified(good).await.unwrap().text("sub"), Some("ann"), "{good:?}");
    }
    for wrong in [
        &[("nonce", json!("another"))][..],
        &[("nonce", json!(null))],
        &[("iss", json!("https://other.example"))],
        &[("sub", json!(""))],
        &[("exp", json!(null))],
        &[("exp", json!(NOW_S - 61))],
        &[("aud", json!("them"))],
        &[("aud", json!([]))],
        &[("aud", json!(["us", "them"]))],
        &[("azp", json!("them"))],
        &[("auth_time", json!(NOW_S - 121))],
        &[("auth_time", json!(null))],
    ] {
        assert!(
            matches!(verified(wrong).await, Err(FlowError::Token(_))),
            "{wrong:?}"
        );
    }
}
