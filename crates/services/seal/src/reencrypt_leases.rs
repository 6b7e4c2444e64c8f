//! Re-encrypts leases after a data key rotation. Each write is conditional on the lease's revision. Expired
//! leases are skipped, because they are deleted anyway.

use super::{
    keyring::Keyring,
    reencrypt_pass::{PAGE_SIZE, PassStats, check_unsealed, propose, rate_limit_delay, update_progress},
    sealer::Sealer,
};
use conclave_cluster::command::{LeaseView, Operation, Outcome, Step, StepRejection};
use futures::future::try_join_all;
use std::io;

const LOG_TARGET: &str = "conclave::seal::reseal_leases";

/// Scans all leases once. The leases of a page are rewritten concurrently in separate commands, because any
/// of them may expire in the meantime.
pub(super) async fn run_pass(
    sealer: &Sealer,
    keyring: &Keyring,
    term: u32,
    stats: &mut PassStats,
) -> io::Result<()> {
    let mut after = None;
    loop {
        check_unsealed(sealer)?;
        let page = sealer.cluster.view().leases(after, PAGE_SIZE)?;
        let Some(last) = page.last() else {
            return Ok(());
        };
        after = Some(last.lease);
        let (mut refills, mut bytes) = (Vec::new(), 0);
        for lease in page.iter().filter(|lease| is_outdated(lease, term)) {
            match reencrypt_operation(keyring, lease) {
                Some(operation) => refills.push(propose(sealer, vec![step(operation)])),
                None => stats.unopenable += 1,
            }
            bytes += lease.content.ciphertext.len();
        }
        let mut replaced_count = 0;
        for outcome in try_join_all(refills).await? {
            match outcome {
                Outcome::Done(_) => replaced_count += 1,
                Outcome::Refused {
                    refusal: StepRejection::LeaseEnded { .. },
                    ..
                } => {}
                Outcome::Refused { .. } => stats.pending_parts += 1,
            }
        }
        stats.replaced_parts += replaced_count;
        update_progress(sealer, term, |progress| progress.parts_resealed += replaced_count);
        tokio::time::sleep(rate_limit_delay(bytes, sealer.reseal_bytes_per_s)).await;
    }
}

fn is_outdated(lease: &LeaseView, term: u32) -> bool {
    lease.is_living && lease.content.key_term < term
}

/// Returns the operation that re-encrypts a lease's content, or `None` if it cannot be decrypted.
fn reencrypt_operation(keyring: &Keyring, lease: &LeaseView) -> Option<Operation> {
    let id = lease.lease;
    let content = keyring.decrypt_lease(id.0, lease.store, &lease.content);
    let content = content.inspect_err(
        |error| tracing::error!(target: LOG_TARGET, lease = %id, %error, "failed to decrypt a lease for re-encryption"),
    );
    Some(Operation::Refill {
        lease: id,
        content: keyring.encrypt_lease(id.0, lease.store, &content.ok()?),
        at_revision: lease.revision,
    })
}

fn step(operation: Operation) -> Step {
    Step {
        preconditions: Vec::new(),
        operation,
        audit: None,
    }
}
