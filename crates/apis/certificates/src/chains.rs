//! Finds the revoked certificates in an issuer's chain. A revocation is stored by the mount that signed the certificate, which
//! is usually not the issuer's own.

use crate::{Result, Snapshot};
use std::collections::BTreeMap;

/// How a certificate names the CA that signed it. Both parts are opaque.
pub struct SignerName {
    pub subject: Vec<u8>,
    pub key_id: Option<Vec<u8>>,
}

/// A certificate in an issuer's chain.
pub struct ChainLink {
    pub serial: String,
    pub signer: SignerName,
}

/// A CA whose certificates a mount can have revoked.
pub struct SignerSpec {
    pub name: SignerName,
    /// The list that has those revocations.
    pub list: String,
}

/// The CAs of one namespace, by subject.
#[derive(Default)]
pub(crate) struct Signers(BTreeMap<Vec<u8>, Vec<MountedSigner>>);

struct MountedSigner {
    mount: String,
    snapshot: Snapshot,
    key_id: Option<Vec<u8>>,
    list: String,
}

impl Signers {
    pub(crate) fn add(&mut self, mount: &str, snapshot: &Snapshot, signer: SignerSpec) {
        self.0
            .entry(signer.name.subject)
            .or_default()
            .push(MountedSigner {
                mount: mount.to_owned(),
                snapshot: snapshot.clone(),
                key_id: signer.name.key_id,
                list: signer.list,
            });
    }

    /// The first mount that has revoked a certificate of the chain.
    pub(crate) fn revoking_mount(&self, chain: &[ChainLink]) -> Result<Option<&str>> {
        for link in chain {
            for signer in self.0.get(&link.signer.subject).into_iter().flatten() {
                let key_ids = signer.key_id.as_ref().zip(link.signer.key_id.as_ref());
                if key_ids.is_none_or(|(own_id, named_id)| own_id == named_id)
                    && signer.snapshot.revocation(&signer.list, &link.serial)?.is_some()
                {
                    return Ok(Some(&signer.mount));
                }
            }
        }
        Ok(None)
    }
}
