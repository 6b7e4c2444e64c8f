//! Builds commands as the API layer would, with plain bytes in place of ciphertext.

use bytes::Bytes;
use conclave_cluster::{
    command::{
        Activation, Command, Create, MetadataRead, NumberChoice, Operation, Outcome, Put, SameValue,
        SecretRead, SecretRef, Step, StepResult, VersionRef,
    },
    model::{
        Action, AuditStub, Ciphertext, NameHmac, NameKey, SecretId, SecretSettings, ValueDigest, ValueId,
    },
};

/// An audit stub.
pub(crate) fn stub(action: Action) -> AuditStub {
    AuditStub {
        action,
        identities: None,
        history: None,
        principal: NameHmac([3; 16]),
        commitment: [4; 32],
        sealed: ciphertext_of(b"who"),
    }
}

pub(crate) fn ciphertext_of(ciphertext: &[u8]) -> Ciphertext {
    Ciphertext {
        key_term: 1,
        value_id: ValueId([5; 16]),
        nonce: [6; 24],
        ciphertext: Bytes::copy_from_slice(ciphertext),
    }
}

pub(crate) fn name_key_of(number: u32) -> NameKey {
    let mut name = [0; 16];
    name[..4].copy_from_slice(&number.to_be_bytes());
    name[15] = 1;
    NameKey {
        namespace: NameHmac([1; 16]),
        store: NameHmac([2; 16]),
        name: NameHmac(name),
    }
}

fn secret(place: NameKey) -> SecretId {
    SecretId(place.name.0)
}

pub(crate) fn step(operation: Operation, action: Action) -> Command {
    Command {
        guards: vec![],
        steps: vec![Step {
            preconditions: vec![],
            operation,
            audit: Some(stub(action)),
        }],
    }
}

/// Always stores a new version, and activates it.
pub(crate) fn put(place: NameKey, value: &[u8]) -> Command {
    let mut mac = [0; 32];
    mac.iter_mut().zip(value).for_each(|(to, from)| *to = *from);
    step(
        Operation::Put(Put {
            place,
            secret: secret(place),
            create: Some(Create {
                name: ciphertext_of(b"name"),
                metadata: None,
                settings: SecretSettings::default(),
            }),
            number: NumberChoice::Next,
            activation: Activation::Always,
            same_value: SameValue::Store,
            check_and_set: None,
            value: ciphertext_of(value),
            digest: ValueDigest { key: 1, mac },
            metadata: None,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        }),
        Action::Put,
    )
}

pub(crate) fn read_secret(place: NameKey) -> Command {
    let at = SecretRef::At(place);
    step(
        Operation::Disclose {
            at,
            which: VersionRef::Active,
            unless_active_is: None,
        },
        Action::Get,
    )
}

/// A command that audits an operator action.
pub(crate) fn operator_command() -> Command {
    step(Operation::Look(MetadataRead::Other), Action::Operate)
}

/// The version that a put created.
pub(crate) fn created_version(outcome: &Outcome) -> u32 {
    match outcome {
        Outcome::Done(results) => match results.as_slice() {
            [StepResult::Version { version, .. }] => version.get(),
            other => panic!("no version was made: {other:?}"),
        },
        other => panic!("no version was made: {other:?}"),
    }
}

/// The result of a secret read.
pub(crate) fn expect_secret_read(outcome: Outcome) -> SecretRead {
    match outcome {
        Outcome::Done(results) => match results.into_iter().next() {
            Some(StepResult::Disclosed(disclosed)) => *disclosed,
            other => panic!("nothing was disclosed: {other:?}"),
        },
        other => panic!("nothing was disclosed: {other:?}"),
    }
}
