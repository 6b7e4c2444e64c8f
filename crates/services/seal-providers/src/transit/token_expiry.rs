//! Tells from Vault's responses whether a token from a file will expire although the node renews it.

use serde::Deserialize;

/// The fields that are used of the response of `auth/token/lookup-self`.
#[derive(Deserialize)]
pub(super) struct TokenLookup {
    data: TokenData,
}

/// Times are in seconds, and 0 stands for none.
#[derive(Deserialize)]
struct TokenData {
    ttl: u64,
    expire_time: Option<String>,
    #[serde(default)]
    period: u64,
    #[serde(default)]
    explicit_max_ttl: u64,
    /// The token role. A period that comes from it is not shown.
    role: Option<String>,
}

/// The result of `auth/token/renew-self`.
pub(super) enum Renewal {
    Full,
    /// The maximum TTL has shortened it.
    Capped,
    Failed(String),
}

/// `None` if the token does not expire while it is renewed. `lookup` must follow the renewal.
pub(super) fn expiry_warning(renewal: &Renewal, lookup: Option<TokenLookup>) -> Option<String> {
    let token = lookup.map(|lookup| lookup.data);
    let reason = match (renewal, &token) {
        (_, Some(token)) if token.ttl == 0 && token.expire_time.is_none() => return None,
        (Renewal::Failed(error), _) => format!("was not renewed ({error})"),
        (Renewal::Capped, _) => "cannot be renewed beyond its maximum TTL".to_owned(),
        (Renewal::Full, Some(token))
            if token.explicit_max_ttl > 0 || (token.period == 0 && token.role.is_none()) =>
        {
            "has a maximum TTL, at which renewals will stop".to_owned()
        }
        (Renewal::Full, _) => return None,
    };
    let remaining = token.map_or_else(|| "unknown".to_owned(), |token| format_ttl(token.ttl));
    Some(format!(
        "the Vault token {reason}; its remaining TTL is {remaining}. Use a periodic token with the `default` policy, or an \
         auth method"
    ))
}

fn format_ttl(ttl_s: u64) -> String {
    match ttl_s {
        ..120 => format!("{ttl_s} s"),
        120..7_200 => format!("{} minutes", ttl_s / 60),
        _ => format!("{} hours", ttl_s / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_will_expire_gives_a_warning() {
        let failed = || Renewal::Failed("403".to_owned());
        for (renewal, data, expected) in [
            (Renewal::Full, r#"{"ttl": 60, "period": 60}"#, None),
            (Renewal::Full, r#"{"ttl": 60, "role": "nodes"}"#, None),
            (failed(), r#"{"ttl": 0, "expire_time": null}"#, None),
            (Renewal::Full, r#"{"ttl": 60}"#, Some("is 60 s")),
            (
                Renewal::Full,
                r#"{"ttl": 600, "period": 600, "explicit_max_ttl": 900}"#,
                Some("is 10 minutes"),
            ),
            (
                Renewal::Capped,
                r#"{"ttl": 7200, "role": "nodes"}"#,
                Some("is 2 hours"),
            ),
            (failed(), "null", Some("(403); its remaining TTL is unknown")),
        ] {
            let lookup = serde_json::from_str(&format!(r#"{{"data": {data}}}"#)).ok();
            match (expiry_warning(&renewal, lookup), expected) {
                (None, None) => {}
                (Some(warning), Some(part)) if warning.contains(part) => {}
                (warning, _) => panic!("{data}: {warning:?}"),
            }
        }
    }
}
