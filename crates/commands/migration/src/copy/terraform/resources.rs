//! Finds the credentials, CA keys and mount accessors in the resources of the Vault provider.

use super::{
    SECRET_ID, Scope, StateCredential, TOKEN, TerraformState, Usage, setting_text,
    state_file::{Attributes, Instance},
};
use conclave_migration_snapshot::connection_url::separate_password;
use std::cell::RefCell;
use zeroize::Zeroizing;

/// The secrets of one kind of object, and the settings that name their server and account. The provider's attributes have
/// the names of Vault's fields.
struct Schema {
    secrets: &'static [&'static str],
    settings: &'static [&'static str],
}

const USER: Schema = Schema {
    secrets: &["password"],
    settings: &[],
};
const OIDC: Schema = Schema {
    secrets: &["oidc_client_secret"],
    settings: &["oidc_discovery_url", "oidc_client_id"],
};
const KUBERNETES: Schema = Schema {
    secrets: &["token_reviewer_jwt"],
    settings: &["kubernetes_host"],
};
const LDAP: Schema = Schema {
    secrets: &["bindpass", "client_tls_cert", "client_tls_key"],
    settings: &["url", "binddn"],
};
/// A secret key only signs requests, so no endpoint receives it.
const AWS: Schema = Schema {
    secrets: &["secret_key"],
    settings: &["access_key"],
};
const DATABASE: Schema = Schema {
    secrets: &["password", "private_key"],
    settings: &["connection_url", "host", "port", "username"],
};

/// Adds what one instance has to the state.
pub(super) struct ResourceReader<'r> {
    pub(super) state: &'r mut TerraformState,
    pub(super) scope: Scope,
    pub(super) instance: &'r Instance<'r>,
}

impl ResourceReader<'_> {
    pub(super) fn read(&mut self) {
        let instance = self.instance;
        let attributes = &instance.attributes;
        let [path, backend] = ["path", "backend"].map(|name| attributes.name(name));
        let resource_type = instance.resource_type.trim_start_matches("vault_");
        if resource_type.ends_with("auth_backend") {
            self.add_mount(format!("auth/{path}/"));
        } else if resource_type.ends_with("mount") || resource_type.ends_with("secret_backend") {
            self.add_mount(format!("{path}/"));
        }
        match resource_type {
            _ if instance.is_data_source => {}
            "jwt_auth_backend" => self.add(&format!("auth/{path}/config"), &OIDC, attributes),
            "ldap_auth_backend" => self.add(&format!("auth/{path}/config"), &LDAP, attributes),
            "kubernetes_auth_backend_config" => {
                self.add(&format!("auth/{backend}/config"), &KUBERNETES, attributes)
            }
            "aws_auth_backend_client" => self.add(&format!("auth/{backend}/config/client"), &AWS, attributes),
            "aws_secret_backend" => self.add(&format!("{path}/config/root"), &AWS, attributes),
            "userpass_auth_backend_user" => self.add_user(
                &attributes.name("mount"),
                &attributes.name("username"),
                attributes,
            ),
            "database_secret_backend_connection" => {
                for block in attributes.blocks() {
                    self.add_connection(&backend, attributes, &block);
                }
            }
            "database_secrets_mount" => {
                for block in attributes.blocks() {
                    self.add_connection(&path, &block, &block);
                }
            }
            "approle_auth_backend_role_secret_id" => {
                let (secret_id, accessor) = (attributes.secret("secret_id"), attributes.name("accessor"));
                self.add_secret_id(&backend, &attributes.name("role_name"), secret_id, accessor);
            }
            "token" | "approle_auth_backend_login" | "aws_auth_backend_login" => {
                let accessor = attributes
                    .get("accessor")
                    .unwrap_or_else(|| attributes.name("id"));
                self.add_issued("auth/token", TOKEN, attributes.secret("client_token"), accessor);
            }
            "ssh_secret_backend_ca"
            | "pki_secret_backend_config_ca"
            | "pki_secret_backend_intermediate_cert_request" => {
                self.state.ca_keys.add(attributes);
            }
            "generic_endpoint" | "generic_secret" => self.add_generic_write(&path),
            _ => {}
        }
    }

    /// Recognizes a request by its path, because most of these resources write something else, such as a KV secret.
    fn add_generic_write(&mut self, path: &str) {
        let texts = ["data_json", "write_data_json"]
            .map(|name| self.instance.attributes.secret(name).unwrap_or_default());
        let [request, response] = texts
            .each_ref()
            .map(|text| serde_json::from_str::<Attributes<'_>>(text).unwrap_or_default());
        match Vec::from_iter(path.split('/')).as_slice() {
            ["auth", mount @ .., "users", name] | ["auth", mount @ .., "users", name, "password"] => {
                self.add_user(&mount.join("/"), name, &request);
            }
            ["auth", mount @ .., "role", name, "secret-id" | "custom-secret-id"] => {
                let secret_id = request
                    .secret("secret_id")
                    .or_else(|| response.secret("secret_id"));
                self.add_secret_id(
                    &mount.join("/"),
                    name,
                    secret_id,
                    response.name("secret_id_accessor"),
                );
            }
            ["auth", .., "config"] => {
                for schema in [&OIDC, &KUBERNETES, &LDAP] {
                    self.add(path, schema, &request);
                }
            }
            [.., "config", _] if request.has("plugin_name") => self.add(path, &DATABASE, &request),
            [.., "config", "root" | "client"] => self.add(path, &AWS, &request),
            [.., "config", "ca"] | [.., "keys" | "issuers", "import"] | [.., "issuers", "import", _] => {
                self.state.ca_keys.add(&request)
            }
            [.., "exported"] => self.state.ca_keys.add(&response),
            _ => {}
        }
    }

    fn add_mount(&mut self, path: String) {
        let accessor = self.instance.attributes.name("accessor");
        if !accessor.is_empty() && !self.instance.is_deposed {
            self.state
                .mounts
                .entry(self.scope.clone())
                .or_default()
                .push((path, accessor));
        }
    }

    fn add_user(&mut self, mount: &str, name: &str, attributes: &Attributes<'_>) {
        self.add(
            &format!("auth/{mount}/users/{}", name.to_lowercase()),
            &USER,
            attributes,
        );
    }

    /// Older configurations have the password in the map `data`, which the provider sends in place of the block's.
    fn add_connection(&mut self, mount: &str, connection: &Attributes<'_>, block: &Attributes<'_>) {
        let data: Attributes<'_> = connection.get("data").unwrap_or_default();
        self.add(
            &format!("{mount}/config/{}", connection.name("name")),
            &DATABASE,
            &block.with_member_of(&data, "password"),
        );
    }

    fn add(&mut self, path: &str, schema: &Schema, attributes: &Attributes<'_>) {
        let (url, mut url_password) =
            separate_password(&attributes.secret("connection_url").unwrap_or_default());
        let settings = Vec::from_iter(schema.settings.iter().map(|name| match *name {
            "connection_url" => (*name, url.clone()),
            _ => (*name, setting_text(attributes.get(name).as_ref())),
        }));
        for field in schema.secrets {
            let value = url_password
                .take_if(|_| *field == "password")
                .or_else(|| attributes.secret(field));
            let is_write_only = attributes.get::<u64>(&format!("{field}_wo_version")) > Some(0);
            let flaw = match value {
                // After a change to a write-only attribute, the state can still have the former value.
                _ if is_write_only => Some("it is a write-only attribute, which no state has"),
                None => continue,
                _ if self.instance.is_deposed => continue,
                _ if self.instance.is_tainted => {
                    Some("the resource is tainted, so the source may not have this value")
                }
                Some(_) => None,
            };
            let credential = StateCredential {
                settings: settings.clone(),
                flaw,
                ..self.credential(field, value.unwrap_or_default())
            };
            self.state
                .credentials
                .entry(path.to_owned())
                .or_default()
                .push(credential);
        }
    }

    fn add_secret_id(
        &mut self,
        mount: &str,
        role: &str,
        secret_id: Option<Zeroizing<String>>,
        accessor: String,
    ) {
        self.add_issued(
            &format!("auth/{mount}/role/{}", role.to_lowercase()),
            SECRET_ID,
            secret_id,
            accessor,
        );
    }

    /// The source says whether a token or secret ID is valid, so that of a tainted or deposed instance counts too.
    fn add_issued(
        &mut self,
        path: &str,
        field: &'static str,
        value: Option<Zeroizing<String>>,
        accessor: String,
    ) {
        let flaw = value
            .is_none()
            .then_some("the state does not have its value, as for a wrapped one");
        let credential = StateCredential {
            accessor,
            flaw,
            ..self.credential(field, value.unwrap_or_default())
        };
        self.state
            .credentials
            .entry(path.to_owned())
            .or_default()
            .push(credential);
    }

    fn credential(&self, field: &'static str, value: Zeroizing<String>) -> StateCredential {
        StateCredential {
            scope: self.scope.clone(),
            address: self.instance.address.clone(),
            field,
            value,
            settings: Vec::new(),
            accessor: String::new(),
            flaw: None,
            namespace: RefCell::new(self.scope.namespace.clone()),
            usage: RefCell::new(Usage::Unmatched),
        }
    }
}
