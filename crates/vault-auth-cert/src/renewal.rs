//! Renewal of a token from a certificate login. The caller must present the same certificate, and the role
//! must still accept it.

use super::{
    certificate::Certificate,
    client_chain::Shown,
    config::Config,
    crls::Lists,
    role::{NotLetIn, Role},
};
use conclave_service::operations::OperationError;
use conclave_vault::{
    errors::Refusal,
    logins::{Renewal, TokenParameters, login_preconditions, within_change},
};

/// The role's current token settings. `None` if it was deleted.
///
/// # Errors
/// `Invalid` if the caller presented no certificate or a different one, or the role no longer accepts it.
pub(super) async fn parameters(renewal: Renewal<'_>) -> Result<Option<TokenParameters>, OperationError> {
    let Renewal {
        edge,
        home,
        token,
        role: made_by,
        connection,
        deadline,
    } = renewal;
    let shown = Shown(connection.clone());
    let accessor = &made_by.accessor;
    let record = format!("{accessor}/{}", made_by.name);
    let Some(role) = login_preconditions::find_now::<Role>(edge, home, record, deadline).await? else {
        return Ok(None);
    };
    let config = Config::of(edge, home, accessor, deadline).await?;
    if !config.said().is_binding_disabled {
        let invalid = |reason: &str| OperationError::Invalid(reason.to_owned());
        let own = shown.own().map_err(within_change)?;
        let certificate = Certificate::read(own).map_err(invalid)?;
        if !token.meta.as_ref().is_some_and(|said| certificate.made(said)) {
            return Err(invalid(
                "client identity during renewal not matching client identity used during login",
            ));
        }
        let revoked = Lists::of(edge, home, accessor, deadline).await?;
        let let_in = match shown.is_revoked(edge, deadline).await? {
            true => Err(NotLetIn::revoked()),
            false => role.record.let_in(&certificate, shown.chain(), &revoked.said()),
        };
        let_in.map_err(|why| within_change(Refusal::from(why)))?;
    }
    Ok(Some(role.record.parameters.clone()))
}
