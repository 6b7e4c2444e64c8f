//! Explains verification faults to the user.
//!
//! `verify --json` has a fault's `Display` text instead. Faults have no codes, so scripts match that text, and it
//! must not change.

use conclave_audit::{Fault, format_time_ms};
use std::ops::RangeInclusive;

/// One sentence that says what is wrong.
pub(super) fn explain(fault: &Fault) -> String {
    let missing = |positions: &RangeInclusive<u64>| Fault::Missing(positions.clone());
    match fault {
        Fault::Altered { leaf } => {
            format!("record {leaf} was altered: its proof does not match the checkpoint")
        }
        Fault::FieldAltered { leaf, field } => {
            let field = if field.starts_with("opening") {
                "caller, address or subject"
            } else {
                *field
            };
            format!("record {leaf} was altered: its {field} differs from what was logged")
        }
        Fault::Unopened { leaf } => {
            format!(
                "record {leaf} has no caller, address or subject: they were removed or cannot be decrypted"
            )
        }
        Fault::Forged { leaf } => {
            format!("record {leaf} is forged: its caller was copied from another record")
        }
        Fault::Repeated { leaf } => format!("record {leaf} was added: it is a duplicate"),
        Fault::MadeUp { leaf } => {
            format!("record {leaf} was added: it differs from the authentic record, which is also present")
        }
        Fault::Moved { leaf } => format!("record {leaf} was moved: it is out of order"),
        Fault::MissingAbout(positions) => {
            format!(
                "{} from this secret's history, which is numbered from 1",
                missing(positions)
            )
        }
        Fault::OtherTime { leaf } => format!("record {leaf} is outside the bundle's period"),
        Fault::OtherPart { leaf } => format!("record {leaf} belongs in a different file of the archive"),
        Fault::Unknown { leaf } => format!("record {leaf} has a format that this version cannot read"),
        Fault::Gone { until_ms } => format!(
            "records up to {} were pruned, or were written before the log had proofs",
            format_time_ms(*until_ms)
        ),
        Fault::BeforeArchive(positions) => format!(
            "{}: pruned before archiving, or their files were removed from the directory",
            missing(positions)
        ),
        Fault::EndUnproven => {
            "records may be missing at the end: the last one is not proven to be last".to_owned()
        }
        Fault::CutOff => "the bundle is truncated".to_owned(),
        Fault::Earlier => "the --previous checkpoint is newer than the bundle".to_owned(),
        Fault::ContinuationUnproven => {
            "the bundle has no proof that the log extends the earlier checkpoint: export with --previous"
                .to_owned()
        }
        Fault::BeginningMissing => {
            "the archive lacks records that are needed to check it against the earlier \
                                    checkpoint: use --mirror instead"
                .to_owned()
        }
        Fault::OtherThanMirrored => {
            "the bundle conflicts with the mirror: the cluster signed two different histories".to_owned()
        }
        fault => fault.to_string(),
    }
}
