//! Checks a new certificate against the constraints of its issuer and that issuer's ancestors, as Vault 2.0 does.
//!
//! If the chain has a root, one path to a root must allow the certificate. Otherwise only the issuer must. Dates and
//! extended key usages are not checked.

use crate::{
    Certificate, CertificateFields, Oid, Result, invalid, name_constraints::COMPARISON_LIMIT, quote,
};
use conclave_key_algorithms::KeyError;
use std::collections::VecDeque;

pub(crate) fn check(new: &CertificateFields, chain: &[&Certificate]) -> Result<()> {
    let issuer = chain
        .first()
        .filter(|issuer| issuer.subject == new.issuer)
        .ok_or(KeyError::Internal(
            "the chain does not start with the certificate's issuer",
        ))?;
    if let Some(oid) = &new.unhandled_critical_extension {
        return Err(invalid(format!(
            "the new certificate would have an unhandled critical extension ({oid})"
        )));
    }
    check_new_path_length(new, issuer)?;
    let mut budget = COMPARISON_LIMIT;
    find_path(chain, |ca, depth| {
        check_names(ca, new, &mut budget)?;
        ca.check_policy(depth, issuer, new)
    })
}

/// Fails if a chain, which starts with the issuer, allows no certificate at all.
pub fn check_can_issue(chain: &[&Certificate]) -> Result<()> {
    match chain {
        [] => Err(KeyError::Internal("the chain is empty")),
        _ => find_path(chain, |_, _| Ok(())),
    }
}

/// Whether a chain that can issue has name constraints that forbid a DNS domain and all its subdomains.
pub fn forbids_domain(chain: &[&Certificate], domain: &str) -> bool {
    let check = |ca: &Certificate, _: u32| match ca.extensions.name_constraints.allows_part_of(domain) {
        true => Ok(()),
        false => Err(String::new()),
    };
    check_can_issue(chain).is_ok() && find_path(chain, check).is_err()
}

/// Searches for a path whose CAs can all sign, and pass `check` at their depth.
fn find_path(
    chain: &[&Certificate],
    mut check: impl FnMut(&Certificate, u32) -> std::result::Result<(), String>,
) -> Result<()> {
    // The search is breadth-first, so it reaches each CA by its shortest path, which is the best for its path length.
    let has_root = chain.iter().any(|certificate| certificate.is_self_issued());
    let mut is_reached = vec![false; chain.len()];
    is_reached[0] = true;
    let mut queue = VecDeque::from([(0_usize, 0_u32)]);
    let mut first_error = None;
    while let Some((index, depth)) = queue.pop_front() {
        let ca = chain[index];
        if let Err(reason) = check_ca(ca, depth).and_then(|()| check(ca, depth)) {
            let subject = quote(&ca.subject.to_string());
            first_error.get_or_insert(format!(
                "the CA {subject} is not authorized to sign this certificate: {reason}"
            ));
            continue;
        }
        if ca.is_self_issued() || !has_root {
            return Ok(());
        }
        for (parent_index, parent) in chain.iter().enumerate() {
            if !is_reached[parent_index] && parent.subject == ca.issuer {
                is_reached[parent_index] = true;
                queue.push_back((parent_index, depth + 1));
            }
        }
    }
    Err(invalid(first_error.unwrap_or_else(|| {
        "the issuer's chain has a root, but no path to it; check the issuer's manual_chain".into()
    })))
}

fn check_new_path_length(new: &CertificateFields, issuer: &Certificate) -> Result<()> {
    match issuer.max_path_length().filter(|_| new.is_ca()) {
        Some(0) => Err(invalid(
            "signing certificate has a max path length of zero, and cannot issue further CA certificates",
        )),
        Some(limit) if new.max_path_length().is_none_or(|length| length >= limit) => Err(invalid(format!(
            "the signing CA has a pathLenConstraint of {limit}, so max_path_length must be from 0 to {}",
            limit - 1
        ))),
        _ => Ok(()),
    }
}

/// `depth` is the number of CAs between `ca` and the new certificate.
fn check_ca(ca: &Certificate, depth: u32) -> std::result::Result<(), String> {
    if let Some(oid) = &ca.unhandled_critical_extension {
        return Err(format!("it has an unhandled critical extension ({oid})"));
    }
    if !ca.can_sign_certificates() {
        return Err("it cannot sign certificates".into());
    }
    if let Some(limit) = ca.max_path_length().filter(|limit| depth > *limit) {
        return Err(format!(
            "too many intermediates for its path length constraint of {limit}"
        ));
    }
    Ok(())
}

fn check_names(
    ca: &Certificate,
    new: &CertificateFields,
    budget: &mut usize,
) -> std::result::Result<(), String> {
    ca.check_corporate_names(new, budget)?;
    let constraints = &ca.extensions.name_constraints;
    if constraints.is_empty() {
        return Ok(());
    }
    // Old clients would use a leaf's common name, to which constraints do not apply.
    let has_alt_names = new
        .raw_extensions
        .iter()
        .any(|extension| extension.oid == Oid::SUBJECT_ALT_NAME);
    if !has_alt_names && !new.is_ca() && is_host_name(&new.subject.common_name()) {
        return Err(
            "it has name constraints, so a common name that can be a host name needs a SAN extension".into(),
        );
    }
    constraints.check(&new.extensions.alt_names, budget)
}

fn is_host_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_:".contains(&byte);
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
    };
    name.split('.')
        .enumerate()
        .all(|(index, label)| is_label(label) || (index, label) == (0, "*"))
}
