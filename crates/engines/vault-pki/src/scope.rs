//! The node, caller and mount of a request or a job.

use conclave_api::AppState;
use conclave_certificates::CertificateStore;
use conclave_service::{mounts::LocatedMount, operations::Caller};
use conclave_vault::{call::Call, mount_jobs::MountRun};
use std::sync::Arc;

/// Who acts on which mount. Requests with a token, ACME requests and jobs all have one.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) app: &'a Arc<AppState>,
    pub(crate) caller: &'a Caller,
    pub(crate) mount: &'a Arc<LocatedMount>,
}

impl<'a> Scope<'a> {
    pub(crate) fn of<B>(call: &'a Call<B>) -> Self {
        Self {
            app: &call.app,
            caller: &call.caller,
            mount: &call.address.mounted,
        }
    }

    pub(crate) fn of_job(run: &'a MountRun) -> Self {
        Self {
            app: &run.app,
            caller: &run.caller,
            mount: &run.address.mounted,
        }
    }

    /// The mount's certificates and revocations.
    pub(crate) fn certificates(self) -> CertificateStore {
        CertificateStore::new(self.app, self.mount)
    }
}
