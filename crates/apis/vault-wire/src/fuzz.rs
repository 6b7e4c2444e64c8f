//! Fuzzes path cleaning, decoding and normalization with arbitrary URIs.

use super::paths;
use conclave_fuzz::explore;
use conclave_vault_policy::Operation;
use hyper::{Uri, header::LOCATION};
use std::sync::Arc;

#[test]
fn addresses() {
    let seeds = [
        "/secret/data/app/api?version=2",
        "/ns1/ns2/secret/metadata/a/?list=true&after=b",
        "//secret/./data/../data/a%2Fb%2F%2e%2e/c",
        "/sys/policies/acl/%20Admin%20",
        "/auth/approle/role/W%C3%9Cb/secret-id",
        "/secret/data/%FF",
        "/secret/data/a b?c=\u{fc}",
    ];
    explore!("addresses", seeds, |input: &[u8]| {
        let Ok(uri) = Uri::try_from(input) else { return };
        if !uri.path().starts_with('/') {
            return;
        }
        if let Some(answer) = paths::redirect_to_clean(&uri) {
            // The target of a redirect is not redirected again.
            let headers = answer.headers();
            let Some(location) = headers.get(LOCATION) else {
                return;
            };
            let there = location
                .as_bytes()
                .strip_prefix(b"/v1")
                .expect("the redirect stays below /v1");
            let there = Uri::try_from(there).expect("the redirect is a valid URI");
            assert!(paths::redirect_to_clean(&there).is_none(), "{there}");
        } else if let Ok(path) = paths::percent_decode_path(uri.path()) {
            let again = format!("/{}", paths::percent_encode_path(&path));
            assert_eq!(paths::percent_decode_path(&again).ok().as_deref(), Some(&*path));
            // Normalizing a path for authorization is idempotent.
            for operation in [Operation::Read, Operation::List] {
                let judged = paths::normalize_for_policies(&Arc::from(&*path), operation);
                assert_eq!(paths::normalize_for_policies(&judged, operation), judged);
            }
        }
    });
}
