//! Validates a JWT's registered claims: issuer, subject, audience and times.

use super::Claims;
use serde_json::Value;

/// The expected claims of a JWT. Empty fields are not checked.
#[derive(Clone, Copy, Default)]
pub struct ExpectedClaims<'a> {
    /// The expected `iss`.
    pub issuer: &'a str,
    /// The expected `sub`.
    pub subject: &'a str,
    /// `aud` must contain one of these.
    pub audiences: &'a [String],
    /// The tolerances for time claims.
    pub leeways: Leeways,
    /// Whether a token without any time claim is accepted.
    pub may_be_timeless: bool,
}

/// Tolerances in seconds. 0 selects the default, and a negative value means none.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Leeways {
    /// The lifetime of a token without `exp`, counted from `iat` or `nbf`. The default is 150.
    pub expiration_s: i64,
    /// How long before `exp` a token without `iat` and `nbf` becomes valid. The default is 150.
    pub not_before_s: i64,
    /// The clock skew allowed for every time claim. The default is 60.
    pub clock_skew_s: i64,
}

/// Why a JWT's claims were rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClaimsError {
    /// `iss` does not match.
    #[error("invalid issuer (iss) claim")]
    Issuer,
    /// `sub` does not match.
    #[error("invalid subject (sub) claim")]
    Subject,
    /// `aud` does not match.
    #[error("invalid audience (aud) claim: audience claim does not match any expected audience")]
    Audience,
    /// The token has no time claim.
    #[error("no issued at (iat), not before (nbf), or expiration time (exp) claims in token")]
    Timeless,
    /// The named time claim is not a number.
    #[error("invalid {0} claim: it must be a number of seconds")]
    Time(&'static str),
    /// The token is not valid yet.
    #[error("invalid not before (nbf) claim: token not yet valid")]
    NotYet,
    /// The token has expired.
    #[error("invalid expiration time (exp) claim: token is expired")]
    Expired,
    /// `iat` is in the future.
    #[error("invalid issued at (iat) claim: token issued in the future")]
    FromTheFuture,
    /// The token has no `exp` claim, and needs one.
    #[error("missing expiration time (exp) claim")]
    NoExpiry,
}

impl Claims {
    /// Rejects a token without `exp`, which access tokens (RFC 9068) and ID tokens must have.
    pub fn require_expiry(&self) -> Result<(), ClaimsError> {
        time_claim_s(self, "exp")?.map(drop).ok_or(ClaimsError::NoExpiry)
    }
}

impl ExpectedClaims<'_> {
    /// Validates the claims at the Unix time `now_s`.
    pub fn check(&self, claims: &Claims, now_s: i64) -> Result<(), ClaimsError> {
        let claim_matches =
            |name: &str, expected: &str| expected.is_empty() || claims.text(name) == Some(expected);
        if !claim_matches("iss", self.issuer) {
            return Err(ClaimsError::Issuer);
        }
        if !claim_matches("sub", self.subject) {
            return Err(ClaimsError::Subject);
        }
        let audiences = claims.audiences().ok_or(ClaimsError::Audience)?;
        let is_expected = |audience: &&str| self.audiences.iter().any(|expected| expected == audience);
        if !self.audiences.is_empty() && !audiences.iter().any(is_expected) {
            return Err(ClaimsError::Audience);
        }
        self.check_times(claims, now_s)
    }

    fn check_times(&self, claims: &Claims, now_s: i64) -> Result<(), ClaimsError> {
        let (issued_at_s, valid_from_s) = (time_claim_s(claims, "iat")?, time_claim_s(claims, "nbf")?);
        let expires_at_s = time_claim_s(claims, "exp")?;
        let leeway_s = |configured_s: i64, usual_s| {
            if configured_s == 0 {
                usual_s
            } else {
                configured_s.max(0)
            }
        };
        let Leeways {
            expiration_s,
            not_before_s,
            clock_skew_s,
        } = self.leeways;
        let latest_start = issued_at_s.max(valid_from_s);
        let expires_at_s =
            expires_at_s.or_else(|| Some(latest_start?.saturating_add(leeway_s(expiration_s, 150))));
        let Some(expires_at_s) = expires_at_s else {
            return if self.may_be_timeless {
                Ok(())
            } else {
                Err(ClaimsError::Timeless)
            };
        };
        let before_end = || expires_at_s.saturating_sub(leeway_s(not_before_s, 150));
        let valid_from_s = valid_from_s.or(issued_at_s).unwrap_or_else(before_end);
        let skew_s = leeway_s(clock_skew_s, 60);
        let (early, late) = (now_s.saturating_sub(skew_s), now_s.saturating_add(skew_s));
        if late < valid_from_s {
            Err(ClaimsError::NotYet)
        } else if early > expires_at_s {
            Err(ClaimsError::Expired)
        } else if issued_at_s.is_some_and(|issued_at_s| late < issued_at_s) {
            Err(ClaimsError::FromTheFuture)
        } else {
            Ok(())
        }
    }
}

/// A time claim in whole seconds. 0 counts as absent.
fn time_claim_s(claims: &Claims, name: &'static str) -> Result<Option<i64>, ClaimsError> {
    let Some(claim) = claims.named(name) else {
        return Ok(None);
    };
    let seconds = match claim {
        Value::Number(number) => number
            .as_i64()
            .or_else(|| number.as_f64().map(|seconds| seconds as i64)),
        _ => None,
    };
    let seconds = seconds.ok_or(ClaimsError::Time(name))?;
    Ok(Some(seconds).filter(|seconds| *seconds != 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NOW_S: i64 = 1_800_000_000;

    fn check_claims(expected: ExpectedClaims<'_>, claims: Value) -> Result<(), ClaimsError> {
        expected.check(&Claims::new(claims).unwrap(), NOW_S)
    }

    #[test]
    fn issuer_subject_and_audience_are_checked() {
        let audiences = ["a".to_owned(), "b".to_owned()];
        let expected = ExpectedClaims {
            issuer: "i",
            subject: "s",
            audiences: &audiences,
            ..ExpectedClaims::default()
        };
        let claims = |iss: Value, sub: Value, aud: Value| {
            let claims = json!({"iss": iss, "sub": sub, "aud": aud, "exp": NOW_S});
            check_claims(expected, claims)
        };
        assert_eq!(claims(json!("i"), json!("s"), json!(["x", "b"])), Ok(()));
        assert_eq!(claims(json!("i"), json!("s"), json!("a")), Ok(()));
        let wrong = [json!("I"), json!(null), json!(["i"]), json!("")];
        for other in wrong {
            let issuer = claims(other.clone(), json!("s"), json!("a"));
            assert_eq!(issuer, Err(ClaimsError::Issuer), "{other}");
            let subject = claims(json!("i"), other.clone(), json!("a"));
            assert_eq!(subject, Err(ClaimsError::Subject), "{other}");
            let audience = claims(json!("i"), json!("s"), other.clone());
            assert_eq!(audience, Err(ClaimsError::Audience), "{other}");
        }
    }

    #[test]
    fn times_are_compared_with_leeway() {
        let strict = Leeways {
            expiration_s: -1,
            not_before_s: -1,
            clock_skew_s: -1,
        };
        let none = Leeways::default();
        for (leeways, claims, expected) in [
            (none, json!({"exp": NOW_S + 10}), Ok(())),
            (none, json!({"exp": NOW_S - 60}), Ok(())),
            (none, json!({"exp": NOW_S - 61}), Err(ClaimsError::Expired)),
            (strict, json!({"exp": NOW_S}), Ok(())),
            (strict, json!({"exp": NOW_S - 1}), Err(ClaimsError::Expired)),
            (none, json!({"nbf": NOW_S + 60, "exp": NOW_S + 90}), Ok(())),
            (
                none,
                json!({"nbf": NOW_S + 61, "exp": NOW_S + 90}),
                Err(ClaimsError::NotYet),
            ),
            (
                none,
                json!({"iat": NOW_S + 61, "nbf": NOW_S, "exp": NOW_S + 90}),
                Err(ClaimsError::FromTheFuture),
            ),
            // Without `exp`, a token is valid for a while after it was issued.
            (none, json!({"iat": NOW_S - 210}), Ok(())),
            (none, json!({"iat": NOW_S - 211}), Err(ClaimsError::Expired)),
            // Without `iat` and `nbf`, it is valid from a while before it expires.
            (none, json!({"exp": NOW_S + 210}), Ok(())),
            (none, json!({"exp": NOW_S + 211}), Err(ClaimsError::NotYet)),
            (none, json!({}), Err(ClaimsError::Timeless)),
            (none, json!({"exp": 0, "iat": null}), Err(ClaimsError::Timeless)),
            (
                none,
                json!({"exp": NOW_S.to_string()}),
                Err(ClaimsError::Time("exp")),
            ),
            (
                none,
                json!({"exp": NOW_S, "nbf": [NOW_S]}),
                Err(ClaimsError::Time("nbf")),
            ),
            (none, json!({"exp": 1e300, "iat": NOW_S}), Ok(())),
            (
                none,
                json!({"exp": -1e300, "iat": NOW_S}),
                Err(ClaimsError::Expired),
            ),
        ] {
            let expectation = ExpectedClaims {
                leeways,
                ..ExpectedClaims::default()
            };
            assert_eq!(check_claims(expectation, claims.clone()), expected, "{claims}");
        }
        let timeless = ExpectedClaims {
            may_be_timeless: true,
            ..ExpectedClaims::default()
        };
        assert_eq!(check_claims(timeless, json!({})), Ok(()));
    }
}
