//! What a JWT has to say to count, beside its signature: for whom it is, from whom, and that it counts now.

use super::Claims;
use serde_json::Value;

/// What is expected of a JWT. What is empty is not looked at.
#[derive(Clone, Copy, Default)]
pub struct Expected<'a> {
    /// Who made it out.
    pub issuer: &'a str,
    /// Whom it is about.
    pub subject: &'a str,
    /// One of these has to be among those that it is for.
    pub audiences: &'a [String],
    /// How far clocks may be apart.
    pub leeways: Leeways,
    /// Whether one counts that says nothing of times.
    pub may_be_timeless: bool,
}

/// How far clocks may be apart, in seconds. 0 stands for the usual time, and less for none.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Leeways {
    /// How long it counts after its beginning where it names no end; else 150.
    pub expiration_s: i64,
    /// How long it counted before its end where it names no beginning; else 150.
    pub not_before_s: i64,
    /// For every time that it names; else 60.
    pub clock_skew_s: i64,
}

/// Why a JWT does not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClaimsError {
    /// Somebody else made it out.
    #[error("invalid issuer (iss) claim")]
    Issuer,
    /// It is about somebody else.
    #[error("invalid subject (sub) claim")]
    Subject,
    /// It is for somebody else.
    #[error("invalid audience (aud) claim: audience claim does not match any expected audience")]
    Audience,
    /// It names no time at all.
    #[error("no issued at (iat), not before (nbf), or expiration time (exp) claims in token")]
    Timeless,
    /// A time is no number.
    #[error("invalid {0} claim: it must be a number of seconds")]
    Time(&'static str),
    /// It is for later.
    #[error("invalid not before (nbf) claim: token not yet valid")]
    NotYet,
    /// Its time is over.
    #[error("invalid expiration time (exp) claim: token is expired")]
    Expired,
    /// Nobody can have made it yet.
    #[error("invalid issued at (iat) claim: token issued in the future")]
    FromTheFuture,
    /// The token has no `exp` claim, and needs one.
    #[error("missing expiration time (exp) claim")]
    NoExpiry,
}

impl Claims {
    /// Rejects a token without `exp`, which access tokens (RFC 9068) and ID tokens must have.
    pub fn require_expiry(&self) -> Result<(), ClaimsError> {
        time(self, "exp")?.map(drop).ok_or(ClaimsError::NoExpiry)
    }
}

impl Expected<'_> {
    /// Compares, at this time in seconds since 1970.
    pub fn check(&self, claims: &Claims, now_s: i64) -> Result<(), ClaimsError> {
        let says = |name: &str, expected: &str| expected.is_empty() || claims.text(name) == Some(expected);
        if !says("iss", self.issuer) {
            return Err(ClaimsError::Issuer);
        }
        if !says("sub", self.subject) {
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
        let (issued, begins) = (time(claims, "iat")?, time(claims, "nbf")?);
        let ends = time(claims, "exp")?;
        let usual = |said_s: i64, usual_s| if said_s == 0 { usual_s } else { said_s.max(0) };
        let Leeways {
            expiration_s,
            not_before_s,
            clock_skew_s,
        } = self.leeways;
        let latest_start = issued.max(begins);
        let ends = ends.or_else(|| Some(latest_start?.saturating_add(usual(expiration_s, 150))));
        let Some(ends) = ends else {
            return if self.may_be_timeless {
                Ok(())
            } else {
                Err(ClaimsError::Timeless)
            };
        };
        let before_end = || ends.saturating_sub(usual(not_before_s, 150));
        let begins = begins.or(issued).unwrap_or_else(before_end);
        let skew_s = usual(clock_skew_s, 60);
        let (early, late) = (now_s.saturating_sub(skew_s), now_s.saturating_add(skew_s));
        if late < begins {
            Err(ClaimsError::NotYet)
        } else if early > ends {
            Err(ClaimsError::Expired)
        } else if issued.is_some_and(|issued| late < issued) {
            Err(ClaimsError::FromTheFuture)
        } else {
            Ok(())
        }
    }
}

/// A time in whole seconds. 0 is none.
fn time(claims: &Claims, name: &'static str) -> Result<Option<i64>, ClaimsError> {
    let Some(said) = claims.named(name) else {
        return Ok(None);
    };
    let seconds = match said {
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

    fn checked(expected: Expected<'_>, claims: Value) -> Result<(), ClaimsError> {
        expected.check(&Claims::new(claims).unwrap(), NOW_S)
    }

    #[test]
    fn who_made_it_out_for_whom_is_compared() {
        let audiences = ["a".to_owned(), "b".to_owned()];
        let expected = Expected {
            issuer: "i",
            subject: "s",
            audiences: &audiences,
            ..Expected::default()
        };
        let claims = |iss: Value, sub: Value, aud: Value| {
            let claims = json!({"iss": iss, "sub": sub, "aud": aud, "exp": NOW_S});
            checked(expected, claims)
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
            // Without an end it counts for a while after its beginning.
            (none, json!({"iat": NOW_S - 210}), Ok(())),
            (none, json!({"iat": NOW_S - 211}), Err(ClaimsError::Expired)),
            // Without a beginning, from a while before its end.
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
            let expectation = Expected {
                leeways,
                ..Expected::default()
            };
            assert_eq!(checked(expectation, claims.clone()), expected, "{claims}");
        }
        let timeless = Expected {
            may_be_timeless: true,
            ..Expected::default()
        };
        assert_eq!(checked(timeless, json!({})), Ok(()));
    }
}
