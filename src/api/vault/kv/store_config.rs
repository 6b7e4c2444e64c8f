//! `config`: rules for the secrets that set none themselves.

use super::{
    super::{
        address::Address,
        body::Body,
        envelope,
        errors::Refusal,
        fields::Fields,
        help::{Field, Kind, field},
        holder::Holder,
        times,
    },
    rules::{
        CAS_REQUIRED, DELETE_VERSION_AFTER, FIELDS as RULES, MAX_VERSIONS, METADATA_CAS_REQUIRED, WantedRules,
    },
};
use crate::{
    api::{Answer, Edge},
    name::StorePath,
    operations::StoreSettings,
};
use axum::extract::State;
use serde::Serialize;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The fields of a request.
pub(super) const FIELDS: [Field; 4] = [
    RULES[0],
    RULES[1],
    RULES[2],
    field(
        APPLY_TO_SETEC,
        Kind::Flag,
        "Whether writes through setec's API obey these rules too. Only for the mount that setec's API serves.",
    ),
];

const APPLY_TO_SETEC: &str = "apply_to_setec";
const SETEC_IS_EXEMPT: &str = "Writes through setec's API and the conclave command are exempt from this mount's rules. \
                               Set apply_to_setec=true in this configuration to enforce the rules for them too.";

#[derive(Serialize)]
struct Config {
    /// Omitted unless set, so that clients see only the fields that they know.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    apply_to_setec: bool,
    cas_required: bool,
    delete_version_after: String,
    max_versions: u32,
    metadata_cas_required: bool,
}

pub(super) async fn read(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    address: Address,
) -> Result<Answer, Refusal> {
    let settings = edge
        .operations
        .store_settings(&caller, &address.store(), edge.deadline())
        .await?;
    let config = Config {
        apply_to_setec: settings.applies_to_setec,
        cas_required: settings.check_and_set_required,
        delete_version_after: times::written(Duration::from_millis(settings.lifetime_ms.unwrap_or(0))),
        max_versions: settings.keep_versions.unwrap_or(0),
        metadata_cas_required: false,
    };
    Ok(envelope::answer(&caller, &config))
}

/// Replaces what is given.
pub(super) async fn write(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    address: Address,
    body: Body,
) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    // Whoever relies on it is not to believe that it holds.
    if fields.says_something(METADATA_CAS_REQUIRED) {
        let reason = "it can be required for single secrets only, at their metadata";
        return Err(Refusal::field(METADATA_CAS_REQUIRED, reason));
    }
    let wanted = WantedRules::read(&fields)?;
    let applies_to_setec = fields.flag(APPLY_TO_SETEC)?;
    let is_served_by_setec = address.store() == StorePath::setec();
    if applies_to_setec == Some(true) && !is_served_by_setec {
        return Err(Refusal::field(
            APPLY_TO_SETEC,
            "setec's API does not serve this mount",
        ));
    }
    let exempts_setec = AtomicBool::new(false);
    if wanted != WantedRules::default() || applies_to_setec.is_some() {
        let change = |present: StoreSettings| {
            let settings = StoreSettings {
                keep_versions: wanted.keep_versions.unwrap_or(present.keep_versions),
                check_and_set_required: wanted
                    .check_and_set_required
                    .unwrap_or(present.check_and_set_required),
                lifetime_ms: wanted.lifetime_ms.unwrap_or(present.lifetime_ms),
                applies_to_setec: applies_to_setec.unwrap_or(present.applies_to_setec),
            };
            exempts_setec.store(settings.exempts_setec(), Ordering::Relaxed);
            Ok(settings)
        };
        edge.operations
            .configure_store(&caller, &address.store(), &change, edge.deadline())
            .await?;
    }
    let known = [
        MAX_VERSIONS,
        CAS_REQUIRED,
        DELETE_VERSION_AFTER,
        METADATA_CAS_REQUIRED,
        APPLY_TO_SETEC,
    ];
    let mut warnings = fields.unknown(&known);
    if is_served_by_setec && exempts_setec.into_inner() {
        warnings.push(SETEC_IS_EXEMPT.to_owned());
    }
    Ok(envelope::done(&caller, &warnings))
}
