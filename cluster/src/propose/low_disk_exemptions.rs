//! Decides which commands are accepted while free disk space is below the reserve: those that free space or
//! keep the cluster running, so that a quorum of full disks can recover (rule 7 of docs/dev/rules.md).
//! Revoking a stolen certificate also works, even if an attacker filled the disks.

use crate::{
    command::{Command, Entry, MetadataRead, Operation, Put, Step, VersionChange},
    model::{Action, NameHmac, NameKey},
};
use bytes::Bytes;
use conclave_raft::{codec, storage::space::EntryClass};

/// Maximum number of guards and steps in such a command. A step writes more than its own size: a few hundred
/// bytes per destroyed version, and the secret's row with its name and metadata.
const STEPS_MAX: usize = 16;

/// Maximum ciphertext size of a certificate revocation, which normally has a few dozen bytes.
const REVOCATION_BYTES_MAX: usize = 128;
/// Maximum size of the encrypted audit details of an operator action.
const AUDIT_DETAILS_BYTES_MAX: usize = 4 * 1024;

/// Classifies an entry's payload: it is relieving if every command in it is.
pub(crate) fn classify(payload: &Bytes) -> EntryClass {
    match codec::decode::<Entry>(payload) {
        Ok(entry)
            if entry
                .proposals
                .iter()
                .all(|proposal| is_exempt_command(&proposal.command)) =>
        {
            EntryClass::Relieving
        }
        _ => EntryClass::Ordinary,
    }
}

/// Whether an encoded command only frees space or keeps the cluster running.
pub(super) fn is_exempt_command(command: &Bytes) -> bool {
    codec::decode::<Command>(command).is_ok_and(|command| {
        let mut steps = command.guards.iter().chain(&command.steps);
        command.guards.len() + command.steps.len() <= STEPS_MAX && steps.all(is_exempt_step)
    })
}

fn is_exempt_step(step: &Step) -> bool {
    match &step.operation {
        Operation::Delete { recoverable_ms, .. } => recoverable_ms.is_none(),
        Operation::ChangeVersions { change, .. } | Operation::ChangeKnownVersions { change, .. } => {
            matches!(change, VersionChange::Destroy)
        }
        Operation::Put(put) => step.audit.is_none() && is_certificate_revocation(put),
        // Operator actions run only after their audit entry is written.
        Operation::Look(MetadataRead::Other) => step.audit.as_ref().is_some_and(|stub| {
            stub.action == Action::Operate && stub.sealed.ciphertext.len() <= AUDIT_DETAILS_BYTES_MAX
        }),
        // A revoked lease and its descendants are deleted soon afterwards, which frees space.
        Operation::Revoke { .. }
        | Operation::SetAuditRetention(_)
        | Operation::SetAuditAge { .. }
        | Operation::GatePruning { .. }
        | Operation::SetHistoryLimits { .. }
        | Operation::Tick
        | Operation::AllocateRaftId => true,
        // This includes raising the state machine version, which can start a migration that needs space.
        _ => false,
    }
}

fn is_certificate_revocation(put: &Put) -> bool {
    let NameKey { namespace, store, .. } = put.place;
    if (namespace, store) != (NameHmac::SYSTEM_NAMESPACE, NameHmac::REVOKED_CERTIFICATES) {
        return false;
    }
    let create = put.create.iter();
    let descriptions = create.flat_map(|create| [Some(&create.name), create.metadata.as_ref()]);
    let ciphertexts = descriptions.chain([Some(&put.value), put.metadata.as_ref()]);
    let bytes = ciphertexts.flatten().map(|part| part.ciphertext.len());
    bytes.sum::<usize>() <= REVOCATION_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{Activation, Create, Grant, NumberChoice, Proposal, SameValue, SecretRef, Stamp},
        model::{AuditStub, Ciphertext, LeaseId, ProposalId, SecretId, SecretSettings, ValueDigest, ValueId},
    };
    use conclave_raft::identity::RaftId;

    const HMAC: NameHmac = NameHmac([1; 16]);
    const LEASE: LeaseId = LeaseId([1; 16]);

    fn ciphertext() -> Ciphertext {
        Ciphertext {
            key_term: 1,
            value_id: ValueId([1; 16]),
            nonce: [1; 24],
            ciphertext: Bytes::from_static(&[1; 24]),
        }
    }

    fn put() -> Put {
        Put {
            place: NameKey {
                namespace: HMAC,
                store: HMAC,
                name: HMAC,
            },
            secret: SecretId([1; 16]),
            create: Some(Create {
                name: ciphertext(),
                metadata: None,
                settings: SecretSettings::default(),
            }),
            number: NumberChoice::Next,
            activation: Activation::WhenNoneActive,
            same_value: SameValue::Store,
            check_and_set: None,
            value: ciphertext(),
            digest: ValueDigest { key: 1, mac: [1; 32] },
            metadata: None,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        }
    }

    fn grant() -> Grant {
        Grant {
            lease: LEASE,
            store: HMAC,
            handle: HMAC,
            parent: None,
            lifetime_ms: None,
            last_ms: None,
            uses: None,
            content: ciphertext(),
            sealed_at_index: 0,
        }
    }

    fn stub(action: Action) -> AuditStub {
        AuditStub {
            action,
            identities: None,
            history: None,
            principal: HMAC,
            commitment: [1; 32],
            sealed: ciphertext(),
        }
    }

    fn entry(operations: Vec<Operation>) -> Bytes {
        let proposals = operations.into_iter().map(|operation| {
            let steps = vec![Step {
                preconditions: vec![],
                operation,
                audit: None,
            }];
            let command = codec::encode(&Command {
                guards: vec![],
                steps,
            })
            .into();
            Proposal {
                id: ProposalId([1; 16]),
                made_at_index: 0,
                node: RaftId(1),
                command,
            }
        });
        codec::encode(&Entry {
            stamp: Stamp { term: 1, time_ms: 1 },
            proposals: proposals.collect(),
        })
        .into()
    }

    #[test]
    fn a_long_command_is_ordinary() {
        let command = |steps: usize| {
            let step = |_| Step {
                preconditions: vec![],
                operation: Operation::Tick,
                audit: None,
            };
            let steps = (0..steps).map(step).collect();
            Bytes::from(codec::encode(&Command {
                guards: vec![],
                steps,
            }))
        };
        assert!(is_exempt_command(&command(STEPS_MAX)));
        assert!(!is_exempt_command(&command(STEPS_MAX + 1)));
    }

    #[test]
    fn only_entries_that_free_space_are_exempt() {
        let at = SecretRef::Id(SecretId([1; 16]));
        let destroy = Operation::Delete {
            at,
            recoverable_ms: None,
        };
        let keep = Operation::Delete {
            at,
            recoverable_ms: Some(1),
        };
        assert_eq!(
            classify(&entry(vec![destroy.clone(), Operation::Tick])),
            EntryClass::Relieving
        );
        assert_eq!(classify(&entry(vec![destroy, keep])), EntryClass::Ordinary);
        let raise = Operation::RaiseRules { version: 2 };
        assert_eq!(classify(&entry(vec![raise])), EntryClass::Ordinary);
        assert_eq!(classify(&Bytes::from_static(b"garbage")), EntryClass::Ordinary);
    }

    #[test]
    fn a_certificate_revocation_and_its_audit_entry_are_exempt() {
        let passes = |operation, audit| {
            let steps = vec![Step {
                preconditions: vec![],
                operation,
                audit,
            }];
            is_exempt_command(&Bytes::from(codec::encode(&Command {
                guards: vec![],
                steps,
            })))
        };
        let in_systems = |store, value_bytes: usize| {
            let mut put = put();
            put.place.namespace = NameHmac::SYSTEM_NAMESPACE;
            put.place.store = store;
            put.value.ciphertext = vec![1; value_bytes].into();
            Operation::Put(put)
        };
        let revoked = NameHmac::REVOKED_CERTIFICATES;
        assert!(passes(in_systems(revoked, 33), None));
        assert!(
            !passes(in_systems(revoked, REVOCATION_BYTES_MAX), None),
            "its name counts as well"
        );
        assert!(!passes(in_systems(NameHmac::NONE, 33), None));
        assert!(!passes(Operation::Put(put()), Some(stub(Action::Put))));
        let revoke = Operation::Revoke {
            lease: LEASE,
            release: false,
        };
        assert!(passes(revoke, Some(stub(Action::Revoke))));
        assert!(!passes(Operation::Grant(grant()), Some(stub(Action::Grant))));
        let look = Operation::Look(MetadataRead::Other);
        assert!(passes(look.clone(), Some(stub(Action::Operate))));
        assert!(!passes(look.clone(), Some(stub(Action::AuditRead))));
        let mut long = stub(Action::Operate);
        long.sealed.ciphertext = vec![1; AUDIT_DETAILS_BYTES_MAX + 1].into();
        assert!(!passes(look, Some(long)));
    }
}
