//! Fuzz tests of the parsers for JWTs and published key sets.

use super::{Algorithm, ExpectedClaims, Jwt, PublicKey, jose::BYTES_MAX, signer::Signer};
use conclave_fuzz::{explore, in_bounded_memory};
use serde_json::json;
use std::sync::OnceLock;

/// A fixed key, so that the seeds are valid JWTs in every run.
fn signer() -> &'static Signer {
    static SIGNER: OnceLock<Signer> = OnceLock::new();
    SIGNER.get_or_init(|| Signer::rsa("one"))
}

#[test]
fn tokens() {
    let claims = json!({"iss": "i", "sub": "ann", "aud": ["a"], "iat": 1_700_000_000, "groups": ["x"]});
    let (signer, text) = (signer(), claims.to_string());
    let seeds = [
        signer.sign(&claims),
        signer.sign_with(&json!({"alg": "none"}), &text),
        signer.sign_with(&json!({"alg": "HS256", "kid": "one"}), &text),
        signer.sign_with(&json!({"alg": "RS256", "crit": ["b64"], "b64": false}), &text),
        signer.sign_with(&json!({"alg": "RS256"}), r#"{"exp":"soon","aud":{},"nbf":1e999}"#),
        "..".to_owned(),
    ];
    explore!("tokens", seeds, |input: &[u8]| {
        let Ok(text) = std::str::from_utf8(input) else {
            return;
        };
        let read = in_bounded_memory(input.len(), || {
            let jwt = Jwt::read(text)?;
            // Unverified claims are fuzzed too, because they are read when another service verifies the
            // token.
            let _ = jwt.unverified().map(|claims| {
                let _ = ExpectedClaims::default().check(&claims, 1_700_000_000);
                let _ = (claims.get("/a/0/b"), claims.audiences());
            });
            jwt.verify(&[PublicKey::from_pem(&signer.pem()).unwrap()], &Algorithm::ALL)
        });
        assert!(text.len() <= BYTES_MAX);
        match read {
            // Only the signer's own tokens may verify.
            Ok(claims) => assert!(claims.all().contains_key("iss") || claims.all().contains_key("exp")),
            Err(error) => assert!(error.to_string().len() < 200),
        }
    });
}

#[test]
fn published_keys() {
    let set = json!({"keys": [
        signer().jwk(),
        {"kty": "EC", "crv": "P-256", "use": "sig", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"},
        {"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"},
        {"kty": "oct", "k": "AAAA"},
    ]});
    explore!("published_keys", [set.to_string()], |input: &[u8]| {
        let keys = in_bounded_memory(input.len(), || PublicKey::all_from_jwks(input));
        for key in keys.into_iter().flatten() {
            for algorithm in Algorithm::ALL {
                assert!(!key.verify_signature(algorithm, b"message", b"signature"));
            }
        }
        if let Ok(text) = std::str::from_utf8(input) {
            let _ = in_bounded_memory(input.len(), || PublicKey::from_pem(text));
        }
    });
}
