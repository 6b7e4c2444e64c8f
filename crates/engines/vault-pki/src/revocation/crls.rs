//! Publishes and renews CRLs.
//!
//! A revocation only marks its CRL as outdated. The next fetch publishes a new one, and a job does if none comes. So callers
//! without a token cause no more signatures than there are revocations and renewals.

use super::{
    config::{self, CrlConfig},
    history::{self, History},
    lists, publisher, run_blocking,
};
use crate::{
    authority::{Authority, Issuer, Usage},
    errors::is_changing,
    scope::Scope,
    signing::{compute, issuer_key, ms_to_seconds, seconds_to_ms},
};
use conclave_api::AppState;
use conclave_certificates::{ListDraft, ListInfo, ListRequest, PublishedList, Revocation, SignedList};
use conclave_jobs::JobSchedule;
use conclave_key_algorithms::KeyError;
use conclave_vault::{
    errors::VaultError,
    mount_jobs::{MountJob, MountRun},
};
use conclave_x509::{Certificate, CrlEntries, CrlTemplate, Extension, Oid, SerialNumber};
use futures::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};

pub(crate) const RENEWAL_JOB: MountJob = MountJob {
    name: "pki-crls",
    schedule: JobSchedule {
        interval: Duration::from_secs(10),
        takeover_delay: Duration::from_secs(30),
    },
    run: renew_due,
};

/// Everything other than the revocations that a CRL depends on.
#[derive(Clone)]
pub(super) struct CrlPlan {
    signer: Issuer,
    config: Arc<CrlConfig>,
    /// For a delta CRL, the complete one.
    base: Option<ListInfo>,
}

impl CrlPlan {
    /// Fails if no equivalent of `issuer` can sign CRLs.
    pub(super) fn new(issuer: &Issuer, config: &Arc<CrlConfig>) -> Result<Self, VaultError> {
        Ok(Self {
            signer: lists::signer(issuer, Usage::CrlSigning)?,
            config: config.clone(),
            base: None,
        })
    }

    /// The delta of a complete CRL. It has no entry, because each revocation leads to a new complete one.
    pub(super) fn delta_of(self, base: ListInfo) -> Self {
        let base = Some(base);
        Self { base, ..self }
    }

    /// The CRL with all acknowledged revocations. If that needs a signature, the scope's caller is audited for it.
    pub(super) fn current(
        self,
        scope: Scope<'_>,
        force: bool,
    ) -> BoxFuture<'_, Result<Arc<PublishedList>, VaultError>> {
        async move {
            let request = self.request(scope.app, force)?;
            let owner = Arc::new((self, scope.app.clone(), scope.caller.clone(), scope.mount.clone()));
            let sign = move |draft| {
                let owner = owner.clone();
                async move {
                    let (plan, app, caller, mount) = &*owner;
                    plan.sign(Scope { app, caller, mount }, draft).await
                }
                .boxed()
            };
            scope.certificates().current_list(request, sign).await
        }
        .boxed()
    }

    fn request(&self, app: &AppState, force: bool) -> Result<ListRequest, VaultError> {
        let (signer, config) = (&self.signer, &self.config);
        let (name, settings) = match self.base {
            Some(base) => (format!("{} delta", signer.list_name()), base.number.to_string()),
            None => {
                let mut settings = format!(
                    "{} {} {} {} {} {}",
                    signer.id,
                    signer.revocation_algorithm()?.name(),
                    config.expiry_s(),
                    config.grace_s(),
                    config.disable,
                    self.delta_urls().join(" ")
                );
                if let prefix @ 1.. = History::of(signer, config).number_prefix {
                    settings = format!("{settings} {prefix}");
                }
                // A confirmation must replace the CRL. Nodes of release 0.4 would keep replacing one with this setting.
                if history::is_recorded(app) && history::unconfirmed_import_ms(signer, config).is_some() {
                    settings.push_str(" unconfirmed");
                }
                (signer.list_name(), settings)
            }
        };
        Ok(ListRequest {
            name,
            settings,
            created_ms: lists::created_ms(signer),
            force,
        })
    }

    /// A template that cannot be filled in stops issuing, but must not stop CRLs.
    fn delta_urls(&self) -> Vec<String> {
        let urls = self.signer.urls().unwrap_or_default();
        urls.delta_crl_distribution_points
    }

    async fn sign(&self, scope: Scope<'_>, draft: ListDraft) -> Result<SignedList, VaultError> {
        let this_update = ms_to_seconds(draft.now_ms);
        let mut extensions = vec![CrlTemplate::publisher_extension(&publisher::tag(scope.mount))];
        let revoked_roots: Vec<SerialNumber> = lists::equivalents(&self.signer)
            .filter(|issuer| issuer.revoked_ms.is_some() && issuer.certificate.is_self_signed())
            .map(|issuer| issuer.certificate.serial_number)
            .collect();
        if !revoked_roots.is_empty() {
            extensions.push(CrlTemplate::revoked_roots_extension(&revoked_roots));
        }
        let template = CrlTemplate {
            // OpenSSL ignores a delta whose number is not above its base's.
            number: self.base.map_or(draft.number, |base| base.number + 1),
            number_prefix: History::of(&self.signer, &self.config).number_prefix,
            this_update,
            next_update: this_update + self.config.expiry_s(),
            delta_base: self.base.map(|base| base.number),
            delta_urls: self.delta_urls(),
            extensions,
        };
        let (next_update, signer) = (template.next_update, self.signer.clone());
        let revocations = if self.config.disable {
            Vec::new()
        } else {
            draft.revocations
        };
        let entries = run_blocking(move || encode_entries(&revocations, &signer.certificate)).await?;
        Ok(SignedList {
            bytes: sign_crl(scope, &self.signer, &self.config, template, entries).await?,
            next_update_ms: Some(seconds_to_ms(next_update)),
            renew_ms: Some(seconds_to_ms(next_update - self.config.grace_s())),
        })
    }
}

fn encode_entries(revocations: &[Revocation], signer: &Certificate) -> Result<CrlEntries, KeyError> {
    // A root on its own CRL would invalidate that CRL.
    let own_serial_number = signer.is_self_signed().then_some(signer.serial_number);
    let mut entries = CrlEntries::default();
    for revocation in revocations {
        let serial_number = SerialNumber::parse(&revocation.serial)?;
        if Some(serial_number) != own_serial_number {
            let revoked_at = ms_to_seconds(revocation.revoked_ms);
            push_entry(&mut entries, &serial_number, revoked_at, revocation.reason)?;
        }
    }
    Ok(entries)
}

/// Adds an entry with its reason code. RFC 5280 leaves out 0, which means that there is none.
pub(super) fn push_entry(
    entries: &mut CrlEntries,
    serial_number: &SerialNumber,
    revoked_at: i64,
    reason: u8,
) -> Result<(), KeyError> {
    const ENUMERATED: u8 = 0x0a;
    if reason == 0 {
        return entries.push(serial_number, revoked_at);
    }
    let extension = Extension {
        oid: Oid::parse("2.5.29.21")?,
        is_critical: false,
        value: vec![ENUMERATED, 1, reason],
    };
    entries.push_with_extensions(serial_number, revoked_at, &[extension])
}

/// Audits and signs a CRL, and returns its DER.
///
/// # Errors
/// `Changing` if `issuer` is outdated.
pub(super) async fn sign_crl(
    scope: Scope<'_>,
    issuer: &Issuer,
    config: &CrlConfig,
    mut template: CrlTemplate,
    entries: CrlEntries,
) -> Result<Vec<u8>, VaultError> {
    // Without this extension, importing the CRL would confirm revocations that no mount has.
    if history::unconfirmed_import_ms(issuer, config).is_some() {
        let extension = CrlTemplate::unconfirmed_import_extension();
        template.extensions.retain(|other| other.oid != extension.oid);
        template.extensions.push(extension);
    }
    let kind = if template.delta_base.is_some() {
        "delta CRL"
    } else {
        "CRL"
    };
    let (number, label, count) = (template.number, issuer.label(), entries.len());
    let detail = format!("{kind} {number} of issuer {label} signed; entries: {count}");
    let (algorithm, signer) = (issuer.revocation_algorithm()?, issuer.clone());
    let unsigned = run_blocking(move || template.prepare(&signer.certificate, algorithm, &entries)).await?;
    let key = issuer_key(scope, issuer, Usage::CrlSigning, "sign CRL", &detail).await?;
    if key.key_type().is_slow() {
        compute(key, |key| unsigned.sign(key)).await
    } else {
        // Hashing a large CRL takes long with any key.
        run_blocking(move || unsigned.sign(&key)).await
    }
}

fn renew_due(run: &MountRun) -> BoxFuture<'_, Result<(), VaultError>> {
    async move {
        let scope = Scope::of_job(run);
        let authority = Authority::local(scope.app, scope.mount).await?;
        let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
        let (plans, next_due_ms) = due_plans(run, &authority, &config).await?;
        run.set_idle_until(next_due_ms);
        let mut result = Ok(());
        for plan in plans {
            // One issuer's failure must not block the others, and the next run sees a concurrent change.
            let publication = plan.current(scope, false).await.map(drop);
            if !is_changing(&publication) {
                result = result.and(publication);
            }
        }
        result
    }
    .boxed()
}

/// The plans that are due, and the earliest state time at which a CRL is or was due.
async fn due_plans(
    run: &MountRun,
    authority: &Authority,
    config: &Arc<CrlConfig>,
) -> Result<(Vec<CrlPlan>, Option<u64>), VaultError> {
    let (issuers, mut plans, mut next_due_ms) = (lists::owners(authority), Vec::new(), None);
    if issuers.is_empty() || config.disable {
        return Ok((plans, None));
    }
    let snapshot = Scope::of_job(run).certificates().snapshot().await?;
    for issuer in &issuers {
        let Ok(plan) = CrlPlan::new(issuer, config) else {
            continue;
        };
        let request = plan.request(Scope::of_job(run).app, false)?;
        let due_ms = snapshot.list_due_ms(&request.name, &request.settings)?;
        next_due_ms = next_due_ms.into_iter().chain(due_ms).min();
        if due_ms.is_some_and(|due_ms| run.is_due(due_ms))
            && lists::withholding_reason(Scope::of_job(run), &snapshot, issuer, config)?.is_none()
        {
            plans.push(plan);
        }
    }
    Ok((plans, next_due_ms))
}
