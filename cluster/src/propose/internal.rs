//! Recognizes internal commands, which the leader rejects from other nodes. Only the leader knows when they
//! are safe: for example, raising the state machine version too early halts the members that do not support
//! it.

use crate::command::Command;
use bytes::Bytes;
use conclave_raft::codec;

/// A generous upper bound on the encoded size of an internal command.
const INTERNAL_COMMAND_BYTES: usize = 64;

/// Whether an encoded command is internal. Larger commands are not decoded.
pub(crate) fn is_internal(command: &Bytes) -> bool {
    command.len() <= INTERNAL_COMMAND_BYTES
        && codec::decode::<Command>(command).is_ok_and(|command| command.is_internal())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{AuditLimitAction, AuditRetention, Operation, SecretRef, Step};
    use crate::model::SecretId;

    fn encoded(operations: Vec<Operation>) -> Bytes {
        let steps = operations.into_iter().map(|operation| Step {
            preconditions: vec![],
            operation,
            audit: None,
        });
        codec::encode(&Command {
            guards: vec![],
            steps: steps.collect(),
        })
        .into()
    }

    #[test]
    fn internal_commands_are_recognized() {
        for own in [
            Operation::AllocateRaftId,
            Operation::RaiseRules { version: u32::MAX },
            Operation::SetAuditRetention(AuditRetention {
                limit_bytes: u64::MAX,
                at_limit: AuditLimitAction::PruneOldest,
            }),
            Operation::SetAuditAge {
                keep_ms: Some(u64::MAX),
            },
            Operation::Tick,
            Operation::KeepRoots,
        ] {
            let alone = encoded(vec![own.clone()]);
            assert!(is_internal(&alone), "{own:?} in {} bytes", alone.len());
        }
        let other = Operation::Delete {
            at: SecretRef::Id(SecretId([1; 16])),
            recoverable_ms: None,
        };
        assert!(!is_internal(&encoded(vec![other])));
        // Combined with other steps, it is rejected by apply.
        assert!(!is_internal(&encoded(vec![
            Operation::AllocateRaftId,
            Operation::AllocateRaftId
        ])));
        assert!(!is_internal(&Bytes::from_static(b"garbage")));
    }
}
