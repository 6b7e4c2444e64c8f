//! Lists the users or roles of an auth mount with their policies and limits, for the `access` report.

use super::{TokenParameters, issue::policies};
use conclave_api::AppState;
use conclave_catalog::registry::{Page, Record};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use ipnet::IpNet;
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

/// A user or role, and the tokens that it issues.
pub struct RolePolicies {
    pub(crate) name: String,
    /// The policies of a token whose request names none.
    pub(crate) policies: Vec<String>,
    /// Set for a token role, whose requests can choose their policies.
    pub(crate) can_select: Option<PolicySelector>,
    /// The limits of its logins and tokens, for the report's conditions.
    pub(crate) conditions: Vec<String>,
}

/// Tells whether a request can get a token with only the named policy.
pub(crate) type PolicySelector = Box<dyn Fn(&str) -> bool + Send + Sync>;

impl RolePolicies {
    /// A role without a name yet, whose tokens have these policies and the limits of `parameters`.
    pub(crate) fn new(policies: Vec<String>, parameters: &TokenParameters) -> Self {
        let mut conditions = Vec::new();
        if !parameters.bound_cidrs.is_empty() {
            conditions.push(format!("from {}", list_networks(&parameters.bound_cidrs)));
        }
        if parameters.strictly_bind_ip {
            conditions.push("from the address of the login".to_owned());
        }
        if parameters.num_uses > 0 {
            conditions.push(format!("uses per token: {}", parameters.num_uses));
        }
        Self {
            name: String::new(),
            policies,
            can_select: None,
            conditions,
        }
    }
}

/// The networks, separated by commas.
fn list_networks(networks: &[IpNet]) -> String {
    let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
    networks.join(", ")
}

/// Yields one page of users or roles.
pub type RolesFuture<'a> = BoxFuture<'a, Result<Page<RolePolicies>, OperationError>>;

impl<'a> RoleListing<'a> {
    /// Lists records of type `R`, whose logins get the policies of these token parameters.
    pub fn with_parameters<R: Record>(self, parameters: fn(&R) -> &TokenParameters) -> RolesFuture<'a> {
        self.with_login_networks(parameters, |_| &[])
    }

    /// Like [`Self::with_parameters`], for roles that also limit the networks from which a caller can log in.
    pub fn with_login_networks<R: Record>(
        self,
        parameters: fn(&R) -> &TokenParameters,
        networks: fn(&R) -> &[IpNet],
    ) -> RolesFuture<'a> {
        self.with_policies(move |record: Arc<R>| {
            let (parameters, networks) = (parameters(&record), networks(&record));
            // A role with a forbidden policy issues no tokens.
            let mut role = RolePolicies::new(policies(parameters).unwrap_or_default(), parameters);
            if !networks.is_empty() {
                role.conditions
                    .push(format!("after a login from {}", list_networks(networks)));
            }
            role
        })
    }

    pub(crate) fn with_policies<R: Record>(
        self,
        describe: impl Fn(Arc<R>) -> RolePolicies + Send + Sync + 'static,
    ) -> RolesFuture<'a> {
        let pick = move |name: &str, role: Arc<R>| {
            Some(RolePolicies {
                name: name.split_once('/')?.1.to_owned(),
                ..describe(role)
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
