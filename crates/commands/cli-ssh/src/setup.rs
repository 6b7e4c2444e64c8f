//! `conclave ssh setup`. Each step is skipped if it is done, so an interrupted run can be repeated.

use crate::issuers::{self, CaKeyType, Issuer};
use clap::Args;
use conclave_cli_connection::vault::{VaultRequest, path_segment};
use conclave_cli_io::{CliError, output::Format, units::parse_duration};
use conclave_cli_pki::{Engine, Mount, MountArgs, ROLE, enable_mount, parse_list_item};
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, time::Duration};

pub(crate) const USER_ROLE: &str = "user";
pub(crate) const HOST_ROLE: &str = "host";
const USER_TTL: Duration = Duration::from_secs(8 * 3_600);
const HOST_TTL: Duration = Duration::from_secs(30 * 86_400);
/// The extensions that OpenSSH knows. It ignores others, whose names must have an `@`.
const EXTENSIONS: [&str; 6] = [
    "no-touch-required",
    "permit-X11-forwarding",
    "permit-agent-forwarding",
    "permit-port-forwarding",
    "permit-pty",
    "permit-user-rc",
];

/// The fields of a role.
type Settings = Map<String, Value>;

/// Create an SSH mount with a CA, and a role for users or for hosts
///
/// Repeat it to add a role. It never replaces a CA. A token needs `update` on sys/mounts/PATH, and in
/// the mount `list` on issuers, `update` on config/ca, and `read` and `update` on roles/ROLE.
#[derive(Args, Debug)]
pub(crate) struct Setup {
    /// A user name that the role certifies; the first is its default. It can be an identity template. Repeatable, or separated by commas
    #[arg(long = "user", value_name = "NAME", group = "principals", value_delimiter = ',', value_parser = parse_list_item)]
    users: Vec<String>,
    /// A domain whose hosts the role certifies. Repeatable, or separated by commas
    #[arg(long = "domain", value_name = "DOMAIN", group = "principals", value_delimiter = ',', value_parser = parse_list_item)]
    domains: Vec<String>,
    /// The role's name. Default: user with --user, and host with --domain
    #[arg(long, value_name = "NAME", requires = "principals")]
    role: Option<String>,
    /// How long its certificates are valid at most. Default: 8h for users, and 30d for hosts
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "principals")]
    ttl: Option<Duration>,
    /// An extension of its user certificates besides permit-pty, such as permit-port-forwarding. Repeatable, or separated by commas
    #[arg(
        long = "extension",
        value_name = "NAME",
        requires = "users",
        conflicts_with = "domains",
        value_delimiter = ',',
        value_parser = parse_list_item
    )]
    extensions: Vec<String>,
    /// Change the given settings in an existing role, and keep its others. The names replace those that it has
    #[arg(long, requires = "principals")]
    update: bool,
    /// The type of the CA's key, if one is created
    #[arg(long = "type", value_name = "TYPE", value_enum, default_value_t)]
    key_type: CaKeyType,
    #[command(flatten)]
    mount: MountArgs,
}

impl Setup {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        self.check_names()?;
        self.mount
            .select(Engine::Ssh)
            .run(format, async |mount| {
                let role = self.role(mount)?;
                let is_new = enable_mount(mount).await?;
                let mut steps = Vec::from_iter(is_new.then(|| format!("The SSH mount {mount} is created.")));
                let existing_issuers = issuers::list(mount).await?;
                if existing_issuers.is_empty() {
                    let request = self.key_type.request(&mount.route("config/ca"));
                    let issuer: Issuer = mount.session.send(request).await?.data()?;
                    steps.push(format!("The CA {} is created.", issuer.fingerprint));
                } else if !existing_issuers
                    .iter()
                    .any(|issuer| issuer.is_default && !issuer.revoked)
                {
                    return Err(CliError::Invalid(format!(
                        "{mount} has issuers but no default; select one with `{}`",
                        mount.command("issuer use ISSUER")
                    )));
                }
                if let Some((name, settings)) = &role {
                    steps.extend(self.write_role(mount, name, settings).await?);
                }
                format.print(&json!({ "steps": steps }), || match steps.is_empty() {
                    true => "Nothing needed to change.".to_owned(),
                    false => steps.join("\n"),
                })
            })
            .await
    }

    /// Rejects what a role would store, but never match.
    fn check_names(&self) -> Result<(), CliError> {
        for (option, names) in [("--user", &self.users), ("--domain", &self.domains)] {
            let is_useless = |name: &String| name.is_empty() || name.contains(['*', '?']);
            if *names != ["*"] && names.iter().any(is_useless) {
                return Err(CliError::Usage(format!(
                    "{option} takes non-empty names without patterns, or `*` alone for any; a domain includes its subdomains"
                )));
            }
        }
        let is_unknown = |name: &&String| !name.contains('@') && !EXTENSIONS.contains(&name.as_str());
        match self.extensions.iter().find(is_unknown) {
            Some(name) => Err(CliError::Usage(format!(
                "OpenSSH has no extension {name:?}, only {}",
                EXTENSIONS.join(", ")
            ))),
            None => Ok(()),
        }
    }

    /// Whether a field only has its default, which an existing role does not get: it could lengthen the role's lifetime.
    fn is_omitted(&self, field: &str) -> bool {
        match field {
            "ttl" | "max_ttl" => self.ttl.is_none(),
            "default_extensions" => self.extensions.is_empty(),
            _ => false,
        }
    }

    /// The name and settings of the role, in the form in which a read returns them.
    fn role(&self, mount: &Mount<'_>) -> Result<Option<(&str, Settings)>, CliError> {
        let has_template = |names: &[String]| names.iter().any(|name| name.contains("{{"));
        let (default_name, default_ttl, mut settings) = if let Some(first) = self.users.first() {
            let extensions = self.extensions.iter().map(String::as_str).chain(["permit-pty"]);
            let extensions: BTreeMap<&str, &str> = extensions.map(|name| (name, "")).collect();
            let settings = json!({
                "allow_user_certificates": true,
                "allowed_users": self.users.join(","),
                "allowed_users_template": has_template(&self.users),
                "default_user": if first == "*" { "" } else { first.as_str() },
                "default_user_template": has_template(&self.users[..1]),
                "default_extensions": extensions,
            });
            (USER_ROLE, USER_TTL, settings)
        } else if !self.domains.is_empty() {
            let settings = json!({
                "allow_host_certificates": true,
                "allowed_domains": self.domains.join(","),
                "allowed_domains_template": has_template(&self.domains),
                "allow_bare_domains": true,
                "allow_subdomains": true,
            });
            (HOST_ROLE, HOST_TTL, settings)
        } else {
            return Ok(None);
        };
        let ttl_s = self.ttl.unwrap_or(default_ttl).as_secs();
        for (name, value) in [
            ("key_type", json!("ca")),
            ("ttl", json!(ttl_s)),
            ("max_ttl", json!(ttl_s)),
        ] {
            settings[name] = value;
        }
        let name = path_segment(
            "role name",
            mount.own_name(ROLE, self.role.as_deref().unwrap_or(default_name))?,
        )?;
        Ok(settings.as_object().map(|settings| (name, settings.clone())))
    }

    async fn write_role(
        &self,
        mount: &Mount<'_>,
        name: &str,
        settings: &Settings,
    ) -> Result<Option<String>, CliError> {
        let path = mount.route(&format!("roles/{name}"));
        let existing: Option<Settings> = mount.session.read(&path).await?;
        let verb = if existing.is_some() { "updated" } else { "created" };
        let mut settings = settings.clone();
        if let Some(role) = &existing {
            let (field, noun) = match self.users.is_empty() {
                true => ("allow_host_certificates", "hosts"),
                false => ("allow_user_certificates", "users"),
            };
            if role.get(field) != Some(&Value::Bool(true)) {
                return Err(CliError::Invalid(format!(
                    "the role {name} exists, and is not for {noun}; --role names another"
                )));
            }
            settings.retain(|field, _| !self.is_omitted(field));
            let different = settings
                .iter()
                .filter(|(field, value)| role.get(*field) != Some(value));
            let different: Vec<&str> = different.map(|(field, _)| field.as_str()).collect();
            if different.is_empty() {
                return Ok(None);
            }
            if !self.update {
                return Err(CliError::Invalid(format!(
                    "the role {name} exists with another {}; --update changes it, and --role names another",
                    different.join(", ")
                )));
            }
        }
        let mut role = existing.unwrap_or_default();
        role.extend(settings);
        mount
            .session
            .send(VaultRequest::write(&path, &role).idempotent())
            .await?;
        Ok(Some(format!("The role {name} is {verb}.")))
    }
}
