//! Lists the users or roles of an auth mount with their policies, for the `access` report.

use super::{TokenParameters, issue::policies};
use conclave_api::AppState;
use conclave_catalog::registry::{Page, Record};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::sync::Arc;

const PAGE_SIZE: usize = 256;

/// A request for one page of a mount's users or roles.
#[derive(Clone, Copy)]
pub struct RoleListing<'a> {
    pub(crate) app: &'a AppState,
    /// The storage path of the mount's namespace.
    pub(crate) home: &'a NamespacePath,
    pub(crate) accessor: &'a str,
    /// The last name of the previous page.
    pub(crate) after: Option<&'a str>,
}

/// A user or role, and the policies of the tokens that it issues.
pub struct RolePolicies {
    pub(crate) name: String,
    pub(crate) policies: Vec<String>,
}

/// Yields one page of users or roles.
pub type RolesFuture<'a> = BoxFuture<'a, Result<Page<RolePolicies>, OperationError>>;

impl<'a> RoleListing<'a> {
    /// Lists records of type `R`, whose logins get the policies of these token parameters.
    pub fn with_parameters<R: Record>(self, parameters: fn(&R) -> &TokenParameters) -> RolesFuture<'a> {
        // A role with a forbidden policy issues no tokens.
        self.with_policies(move |role: &R| policies(parameters(role)).unwrap_or_default())
    }

    pub(crate) fn with_policies<R: Record>(
        self,
        policies_of: impl Fn(&R) -> Vec<String> + Send + Sync + 'static,
    ) -> RolesFuture<'a> {
        let pick = move |name: &str, role: Arc<R>| {
            Some(RolePolicies {
                name: name.split_once('/')?.1.to_owned(),
                policies: policies_of(&role),
            })
        };
        Box::pin(async move {
            let after = self.after.map(|name| format!("{}/{name}", self.accessor));
            let (registry, deadline) = (self.app.operations.registry(), self.app.deadline());
            let page = registry.page::<R, _>(
                self.home,
                self.accessor,
                after.as_deref(),
                PAGE_SIZE,
                pick,
                deadline,
            );
            page.await.map_err(OperationError::from)
        })
    }
}
