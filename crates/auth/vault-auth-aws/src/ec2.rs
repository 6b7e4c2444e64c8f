//! Rejects the routes of Vault's `ec2` type, which logs in with an instance identity document.

use conclave_api::ApiResponse;
use conclave_cluster::model::Action::Info;
use conclave_vault::{
    errors::{VaultError, invalid},
    routes::{RouteOptions, RouteSpec},
};

pub(crate) const UNSUPPORTED: &str = "The ec2 auth type and inferred EC2 instances are not supported. Use auth_type=iam, and \
    bind the role of the instance profile with bound_iam_principal_arn.";

const PATHS: [&str; 18] = [
    "/auth-aws/config/certificate/{name}",
    "/auth-aws/config/certificates",
    "/auth-aws/config/certificates/",
    "/auth-aws/config/tidy/{name}",
    "/auth-aws/identity-accesslist",
    "/auth-aws/identity-accesslist/",
    "/auth-aws/identity-accesslist/{name}",
    "/auth-aws/identity-whitelist",
    "/auth-aws/identity-whitelist/",
    "/auth-aws/identity-whitelist/{name}",
    "/auth-aws/role/{name}/tag",
    "/auth-aws/roletag-blacklist",
    "/auth-aws/roletag-blacklist/",
    "/auth-aws/roletag-blacklist/{*tag}",
    "/auth-aws/roletag-denylist",
    "/auth-aws/roletag-denylist/",
    "/auth-aws/roletag-denylist/{*tag}",
    "/auth-aws/tidy/{name}",
];

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route =
        || RouteSpec::for_all_operations(UNSUPPORTED, Info, reject).with_options(RouteOptions::UNAUDITED);
    PATHS.map(|path| (path, route())).into()
}

async fn reject() -> Result<ApiResponse, VaultError> {
    Err(invalid(UNSUPPORTED))
}
