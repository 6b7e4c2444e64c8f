//! Builds the `ca_chain` of each issuer of a mount.
//!
//! A chain is the issuer and all its ancestors, each once, depth-first and with roots before other parents. Cross-signed
//! and reissued CAs have several parents and can form cycles.

use crate::{Certificate, Name, Result, invalid, quote};
use std::collections::{HashMap, HashSet};

pub(crate) const ISSUER_LIMIT: usize = 1024;
const LENGTH_LIMIT: usize = 64;
/// With key IDs, or a name for each key, an issuer needs one check.
const SIGNATURE_CHECK_LIMIT: usize = 4 * ISSUER_LIMIT;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainInput<'a> {
    pub certificate: &'a Certificate,
    /// Indexes of issuers, which replace this issuer's chain, also within its descendants' chains.
    pub manual_chain: Option<Vec<usize>>,
}

/// Returns each issuer's chain as indexes, starting with its own. It checks signatures, so it can take seconds.
pub fn build_chains(issuers: &[ChainInput<'_>]) -> Result<Vec<Vec<usize>>> {
    if issuers.len() > ISSUER_LIMIT {
        return Err(invalid(format!("there can be at most {ISSUER_LIMIT} issuers")));
    }
    let mut manual_indexes = issuers
        .iter()
        .flat_map(|issuer| issuer.manual_chain.iter().flatten());
    if manual_indexes.any(|index| *index >= issuers.len()) {
        return Err(invalid("a manual chain refers to an issuer that does not exist"));
    }
    let certificates: Vec<_> = issuers.iter().map(|issuer| issuer.certificate).collect();
    let parents = find_parents(&certificates)?;
    (0..issuers.len())
        .map(|index| chain_of(index, issuers, &parents))
        .collect()
}

/// Each certificate's parents, with roots first.
fn find_parents(certificates: &[&Certificate]) -> Result<Vec<Vec<usize>>> {
    let mut by_subject = HashMap::<&Name, Vec<usize>>::new();
    for (index, certificate) in certificates.iter().enumerate() {
        if certificate.can_sign_certificates() {
            by_subject.entry(&certificate.subject).or_default().push(index);
        }
    }
    let (mut all_parents, mut check_count) = (Vec::new(), 0);
    for (index, child) in certificates.iter().enumerate() {
        let mut candidates = by_subject.get(&child.issuer).cloned().unwrap_or_default();
        // Only one key made the signature, so the likely ones come first and the search stops at a match.
        candidates.sort_by_key(|candidate| {
            (
                certificates[*candidate].extensions.subject_key_id != child.authority_key_id,
                *candidate != index,
            )
        });
        let (mut checked_keys, mut signing_key) = (HashSet::new(), None);
        for candidate in candidates.iter().map(|candidate| certificates[*candidate]) {
            if checked_keys.insert(&candidate.public_key) && child.is_signed_by(candidate) {
                signing_key = Some(&candidate.public_key);
                break;
            }
        }
        check_count += checked_keys.len();
        if check_count > SIGNATURE_CHECK_LIMIT {
            return Err(invalid(
                "too many issuers have the same subject and different keys; delete unused ones",
            ));
        }
        candidates
            .retain(|parent| *parent != index && Some(&certificates[*parent].public_key) == signing_key);
        candidates.sort_by_key(|parent| (!certificates[*parent].is_self_issued(), *parent));
        all_parents.push(candidates);
    }
    Ok(all_parents)
}

fn chain_of(start: usize, issuers: &[ChainInput<'_>], parents: &[Vec<usize>]) -> Result<Vec<usize>> {
    let mut chain = Vec::new();
    // The flag says whether to add the issuer's ancestors too.
    let mut stack = vec![(start, true)];
    let mut expanded = HashSet::new();
    while let Some((index, with_ancestors)) = stack.pop() {
        if !chain.contains(&index) {
            chain.push(index);
        }
        if chain.len() > LENGTH_LIMIT {
            return Err(invalid(format!(
                "the chain of {} has more than {LENGTH_LIMIT} certificates; delete unused issuers, or set manual_chain",
                quote(&issuers[start].certificate.subject.to_string())
            )));
        }
        if with_ancestors && expanded.insert(index) {
            match issuers[index]
                .manual_chain
                .as_ref()
                .filter(|manual| !manual.is_empty())
            {
                Some(manual) => stack.extend(manual.iter().rev().map(|member| (*member, false))),
                None => stack.extend(parents[index].iter().rev().map(|parent| (*parent, true))),
            }
        }
    }
    Ok(chain)
}
