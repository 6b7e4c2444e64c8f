//! Renewal of a token from a certificate login. The caller must present the same certificate, and the role
//! must still accept it.

use super::{
    certificate::Certificate,
    client_chain::ClientChain,
    config::Config,
    crls::Crls,
    revocations::KnownRevocations,
    role::{CertificateRejection, Role},
};
use conclave_service::operations::OperationError;
use conclave_vault::{
    errors::VaultError,
    logins::{Renewal, TokenParameters, into_operation_error, login_preconditions},
};

/// The role's current token settings. `None` if it was deleted.
///
/// # Errors
/// `Invalid` if the caller presented no certificate or a different one, or the role no longer accepts it.
pub(super) async fn current_parameters(
    renewal: Renewal<'_>,
) -> Result<Option<TokenParameters>, OperationError> {
    let Renewal {
        app,
        home,
        token,
        role: issuing_role,
        connection,
        deadline,
    } = renewal;
    let client_chain = ClientChain(connection.clone());
    let accessor = &issuing_role.accessor;
    let record = format!("{accessor}/{}", issuing_role.name);
    let Some(role) = login_preconditions::find_after_barrier::<Role>(app, home, record, deadline).await?
    else {
        return Ok(None);
    };
    let config = Config::load(app, home, accessor, deadline).await?;
    if !config.record_or_default().is_binding_disabled {
        let invalid = |reason: &str| OperationError::Invalid(reason.to_owned());
        let leaf = client_chain.leaf().map_err(into_operation_error)?;
        let certificate = Certificate::parse(leaf).map_err(invalid)?;
        if !token
            .meta
            .as_ref()
            .is_some_and(|metadata| certificate.matches_token_metadata(metadata))
        {
            return Err(invalid(
                "client identity during renewal not matching client identity used during login",
            ));
        }
        let crls = Crls::load(app, home, accessor, deadline).await?;
        let revocations = KnownRevocations::new(app, crls.record_or_default()).await?;
        let chain_check = match client_chain.is_revoked(app, deadline).await? {
            true => Err(CertificateRejection::revoked()),
            false => role
                .record
                .check_chain(&certificate, client_chain.chain(), &revocations),
        };
        chain_check.map_err(|rejection| into_operation_error(VaultError::from(rejection)))?;
    }
    Ok(Some(role.record.parameters.clone()))
}
