//! When an issuer needs a successor, and how to tell the operator.

use crate::rfc3339;
use conclave_files::chain_expiry::WARNING_MS_MAX;
use conclave_proto::certificates::{CertificateProblem, ExpiringIssuer, mount_command};
use conclave_types::shell::shell_word;

/// An issuer that can issue.
#[derive(Default)]
pub struct IssuerSpec {
    pub id: String,
    /// Its name, or otherwise its ID.
    pub name: String,
    pub serial: String,
    pub not_before_ms: u64,
    pub not_after_ms: u64,
    /// The earliest expiry in its chain.
    pub chain_expiry_ms: u64,
    /// The subject of the CA above it that expires then.
    pub expiring_parent: Option<String>,
    pub longest_certificate: Option<LongestCertificate>,
    /// Whether a successor has taken over, so that its expiry does not matter.
    pub is_replaced: bool,
    /// Whether it is neither the default nor a role's issuer.
    pub is_unused: bool,
}

/// The longest lifetime for which one of an issuer's roles needs a valid chain.
pub struct LongestCertificate {
    pub role: String,
    pub ttl_ms: u64,
}

impl IssuerSpec {
    /// The last time at which every role's longest certificate fits into the chain's validity.
    fn usable_until_ms(&self) -> u64 {
        let ttl_ms = self
            .longest_certificate
            .as_ref()
            .map_or(0, |longest| longest.ttl_ms);
        self.chain_expiry_ms.saturating_sub(ttl_ms)
    }

    /// The margin is at most a third of the usable time, so a new issuer that suits its roles starts without a warning.
    pub(crate) fn is_expiring(&self, now_ms: u64) -> bool {
        let until_ms = self.usable_until_ms();
        let margin_ms = (until_ms.saturating_sub(self.not_before_ms) / 3).min(WARNING_MS_MAX);
        !self.is_replaced && until_ms.saturating_sub(now_ms) <= margin_ms
    }

    pub(crate) fn explain(&self, item: &ExpiringIssuer, now_ms: u64) -> CertificateProblem {
        if item.revoked_in.is_some() && self.is_unused {
            let message = format!("An issuer must be retired: {item}");
            let advice = format!(
                "Reissue its certificates, and run `conclave api patch {} usage=read-only,crl-signing,ocsp-signing --namespace root`.",
                shell_word(&format!("{}issuer/{}", item.mount, self.id))
            );
            return CertificateProblem::new(CertificateProblem::ISSUER, &item.mount, message, &advice);
        }
        let mut message = format!("An issuer needs a successor: {item}");
        let mut advice = format!(
            "{} replaces an intermediate; below an offline root, use `request-issuer`.",
            mount_command("pki", "renew-issuer", &item.mount)
        );
        if item.revoked_in.is_none() {
            if let Some(parent) = &self.expiring_parent {
                message += &format!(", the expiry of {parent:?} in its chain");
                advice = format!(
                    "Import a renewed certificate of that CA, or replace it. Below a new CA, {advice}"
                );
            }
            if self.chain_expiry_ms < now_ms {
                message += "; it has expired";
            } else if let Some(LongestCertificate { role, .. }) = &self.longest_certificate {
                let start = match self.usable_until_ms() {
                    until_ms if until_ms > now_ms => format!("after {}", rfc3339(until_ms)),
                    _ => "already".to_owned(),
                };
                message += &format!("; the longest certificates of role {role} outlive it {start}");
                advice += " A lower max_ttl in the role gains time.";
            }
        }
        advice += " To replace a root, or to retire an issuer that has a successor or is revoked, see ConclaveIssuerExpiring on \
                   the page Troubleshooting in the manual.";
        CertificateProblem::new(CertificateProblem::ISSUER, &item.mount, message, &advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DAY_MS;

    #[test]
    fn the_warning_starts_before_the_longest_certificate_fails() {
        for (chain_days, ttl_days, first_day) in [
            (30, 0, 20),
            (3650, 0, 3620),
            (1825, 90, 1705),
            (99, 90, 6),
            (45, 90, 0),
        ] {
            let issuer = IssuerSpec {
                chain_expiry_ms: chain_days * DAY_MS,
                longest_certificate: Some(LongestCertificate {
                    role: String::new(),
                    ttl_ms: ttl_days * DAY_MS,
                }),
                ..IssuerSpec::default()
            };
            for day in 0..4000 {
                assert_eq!(
                    issuer.is_expiring(day * DAY_MS),
                    day >= first_day,
                    "{chain_days} {day}"
                );
            }
        }
    }
}
