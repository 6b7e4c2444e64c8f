//! Chains of cross-signed and reissued CAs.

use super::{Ca, assert_rejected};
use crate::{Certificate, ChainInput, IssuerUrls, Result, SerialNumber, build_chains};

fn chains(certificates: &[&Certificate], manual: &[(usize, &[usize])]) -> Result<Vec<Vec<usize>>> {
    let mut inputs: Vec<_> = certificates
        .iter()
        .map(|&certificate| ChainInput {
            certificate,
            manual_chain: None,
        })
        .collect();
    for (index, chain) in manual {
        inputs[*index].manual_chain = Some(chain.to_vec());
    }
    build_chains(&inputs)
}

fn cross_sign(root: &Ca, signer: &Ca) -> Certificate {
    let mut template = root
        .certificate
        .to_cross_signing_template(IssuerUrls::default())
        .unwrap();
    template.serial_number = SerialNumber::random().unwrap();
    signer.sign(&template)
}

#[test]
fn a_chain_follows_signatures_and_not_names() {
    let [root, namesake] = [(); 2].map(|()| Ca::new("Root", None, |_| {}));
    let intermediate = Ca::new("Intermediate", Some(&root), |_| {});
    let issuing = Ca::new("Issuing", Some(&intermediate), |_| {});
    let certificates = [&namesake, &issuing, &root, &intermediate].map(|ca| &ca.certificate);
    assert_eq!(
        chains(&certificates, &[]).unwrap(),
        [vec![0], vec![1, 3, 2], vec![2], vec![3, 2]]
    );
    assert_eq!(chains(&certificates, &[(3, &[3])]).unwrap()[1], [1, 3]);
    assert_rejected(chains(&certificates, &[(3, &[4])]), "does not exist");
    assert_rejected(
        issuing
            .certificate
            .to_cross_signing_template(IssuerUrls::default()),
        "not self-issued",
    );
}

#[test]
fn a_cycle_of_cross_signed_roots_has_each_certificate_once() {
    let [old, new] = ["Old", "New"].map(|name| Ca::new(name, None, |_| {}));
    let (new_by_old, old_by_new) = (cross_sign(&new, &old), cross_sign(&old, &new));
    let issuing = Ca::new("Issuing", Some(&new), |_| {});
    let certificates = [
        &issuing.certificate,
        &new_by_old,
        &old_by_new,
        &old.certificate,
        &new.certificate,
    ];
    assert_eq!(chains(&certificates, &[]).unwrap()[0], [0, 4, 1, 3, 2]);
}

#[test]
fn a_chain_has_a_limit() {
    let root = Ca::new("Root", None, |_| {});
    let copies: Vec<_> = (0..65).map(|_| cross_sign(&root, &root)).collect();
    let copies: Vec<_> = copies.iter().collect();
    assert_eq!(chains(&copies[..64], &[]).unwrap()[63].len(), 64);
    assert_rejected(chains(&copies, &[]), "more than 64 certificates");
}
