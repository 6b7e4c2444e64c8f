//! Logs in with the client certificate of the TLS connection.

use super::{
    certificate::Certificate,
    client_chain::ClientChain,
    config::Config,
    crls::Crls,
    revocations::KnownRevocations,
    role::{CertificateRejection, Role},
};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_vault::{
    address::MountAddress,
    body::Body,
    call::{Call, PublicCall},
    errors::{VaultError, invalid},
    fields::Fields,
    logins::{
        AuthResult, ProviderAccount, issue,
        login_preconditions::{self, LoginRecord},
        names, networks, reject_login,
    },
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::Instant;

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("Logs in with a TLS client certificate that a role trusts.")
        .write(Action::Login, login)
        .fields(&[field(
            "name",
            Kind::Text,
            "The role to log in with. Default: the first role that accepts the certificate.",
        )])
        .with_options(RouteOptions::LOGIN);
    ("/cert/login", spec)
}

/// The maximum number of roles that are tried if the login names none.
const ROLES_TRIED_MAX: usize = 1_000;

async fn login(call: PublicCall, client_chain: ClientChain, body: Body) -> Result<ApiResponse, VaultError> {
    let Call {
        app,
        mut caller,
        address,
        ..
    } = call;
    let deadline = app.deadline();
    let name = Fields::read(&body)?
        .string("name")?
        .map(|name| name.to_lowercase());
    let name = name.filter(|name| !name.is_empty());
    // A login must see every change that was acknowledged before it started.
    app.cluster
        .read_barrier(deadline)
        .await
        .map_err(OperationError::from)?;
    let certificate = Certificate::parse(client_chain.leaf()?).map_err(invalid)?;
    let alias = certificate.alias().map_err(invalid)?;
    let accessor = &address.mounted.mount.accessor;
    let crls = Crls::load(&app, address.namespace_path(), accessor, deadline).await?;
    let config = Config::load(&app, address.namespace_path(), accessor, deadline).await?;
    let attempt = LoginAttempt {
        app: &app,
        address: &address,
        client_chain: &client_chain,
        certificate: Arc::new(certificate),
        revocations: KnownRevocations::new(&app, crls.record_or_default()).await?,
        deadline,
    };
    let login_name = name.clone().unwrap_or_else(|| alias.clone());
    let (name, role) = match attempt.select_role(name).await? {
        Ok(named_role) => named_role,
        Err(rejection) => {
            return Err(reject_login(&app, &caller, &address, &login_name, rejection.into()).await);
        }
    };
    let parameters = role.record.parameters.clone();
    if !networks::allows(&parameters.bound_cidrs, caller.remote.ip()) {
        return Err(reject_login(&app, &caller, &address, &name, OperationError::Denied.into()).await);
    }
    let extensions = &role.record.wanted.allowed_metadata_extensions;
    let metadata = attempt.certificate.metadata(&name, extensions);
    let auth = AuthResult {
        account: ProviderAccount::default(),
        alias,
        alias_metadata: match config.record_or_default().has_alias_metadata {
            true => metadata.clone(),
            false => BTreeMap::new(),
        },
        display_name: role.record.display_name.clone(),
        role: name,
        metadata,
        parameters,
        groups: Vec::new(),
    };
    let basis = role.into_preconditions(&app, address.namespace_path(), None);
    let basis = crls.add_precondition(basis, &app, address.namespace_path());
    caller.basis = config.add_precondition(basis, &app, address.namespace_path());
    issue(&app, &caller, &address, auth).await
}

/// A login attempt.
struct LoginAttempt<'a> {
    app: &'a AppState,
    address: &'a MountAddress,
    client_chain: &'a ClientChain,
    certificate: Arc<Certificate>,
    revocations: KnownRevocations,
    deadline: Instant,
}

impl LoginAttempt<'_> {
    /// Returns the named role, or otherwise the first one, if it accepts the certificate.
    async fn select_role(
        &self,
        name: Option<String>,
    ) -> Result<Result<(String, LoginRecord<Role>), CertificateRejection>, VaultError> {
        if self.client_chain.is_revoked(self.app, self.deadline).await? {
            return Ok(Err(CertificateRejection::revoked()));
        }
        let name = match name {
            Some(name) => name,
            None => match self.first_matching_role().await? {
                Ok(name) => name,
                Err(rejection) => return Ok(Err(rejection)),
            },
        };
        let (home, record) = (
            self.address.namespace_path(),
            names::record_name(self.address, &name),
        );
        let Some(role) = login_preconditions::find::<Role>(self.app, home, record, self.deadline).await?
        else {
            return Ok(Err(CertificateRejection::untrusted()));
        };
        let chain_check =
            role.record
                .check_chain(&self.certificate, self.client_chain.chain(), &self.revocations);
        Ok(chain_check.map(|()| (name, role)))
    }

    /// The name of the first role that accepts the certificate. Roles for a single client come before roles
    /// for a CA.
    async fn first_matching_role(&self) -> Result<Result<String, CertificateRejection>, VaultError> {
        let (certificate, chain) = (self.certificate.clone(), self.client_chain.chain().clone());
        let revocations = self.revocations.clone();
        let check_role = move |record: &str, role: Arc<Role>| {
            let (_, name) = record.split_once('/')?;
            let chain_check = role.check_chain(&certificate, &chain, &revocations);
            Some(chain_check.map(|()| (role.trusts_ca(), name.to_owned())))
        };
        let (home, accessor) = (
            self.address.namespace_path(),
            &self.address.mounted.mount.accessor,
        );
        let registry = self.app.operations.registry();
        let page = registry.page(home, accessor, None, ROLES_TRIED_MAX, check_role, self.deadline);
        let page = page.await.map_err(OperationError::from)?;
        if page.has_more {
            let reason =
                format!("the mount has more than {ROLES_TRIED_MAX} roles; specify the role in `name`");
            return Err(invalid(reason));
        }
        let (mut first, mut rejection) = (None, CertificateRejection::untrusted());
        for chain_check in page.picked {
            match chain_check {
                Ok(candidate) => first = first.into_iter().chain([candidate]).min(),
                // A name mismatch is the most useful reason, so it is not overwritten.
                Err(other) if !matches!(rejection, CertificateRejection::Names) => rejection = other,
                Err(_) => {}
            }
        }
        Ok(first.map(|(_, name)| name).ok_or(rejection))
    }
}
