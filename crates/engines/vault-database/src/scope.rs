//! Who acts on which mount. Requests and background jobs share the code that takes a [`Scope`].

use conclave_api::AppState;
use conclave_effects::EffectScope;
use conclave_service::{mounts::LocatedMount, operations::Caller};
use conclave_vault::{call::Call, mount_jobs::MountRun};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub app: &'a Arc<AppState>,
    /// The caller whom audit entries name.
    pub caller: &'a Caller,
    pub mount: &'a Arc<LocatedMount>,
}

impl<'a> From<&'a Call> for Scope<'a> {
    fn from(call: &'a Call) -> Self {
        Self {
            app: &call.app,
            caller: &call.caller,
            mount: &call.address.mounted,
        }
    }
}

impl<'a> From<&'a MountRun> for Scope<'a> {
    fn from(run: &'a MountRun) -> Self {
        Self {
            app: &run.app,
            caller: &run.caller,
            mount: &run.address.mounted,
        }
    }
}

impl<'a> From<&'a EffectScope> for Scope<'a> {
    fn from(scope: &'a EffectScope) -> Self {
        Self {
            app: &scope.app,
            caller: &scope.caller,
            mount: &scope.mount,
        }
    }
}
