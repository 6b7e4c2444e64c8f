//! Prepares the destination of a Vault import: its namespace, KV mount and mount configuration. It uses the
//! cluster's Vault API, because only that API manages mounts, policies and roles.

use super::super::report::{ImportResult, Outcome, Report};
use crate::CliError;
use conclave_client::{Client, ClientError};
use conclave_migration::{
    secrets::{
        destroyed::DestroyedVersions,
        source::{KvSettings, Source},
    },
    server::{Server, encode_path, full_path, warnings_of},
    snapshot::{Fields, Object, normalize::SYSTEM_TTL_S},
};
use serde_json::{Value, json};

/// The destination cluster, accessed with a temporary root token.
pub(super) struct TargetCluster {
    pub(super) server: Server,
    namespace: String,
}

/// The state of the destination mount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MountState {
    /// It already existed.
    Found,
    Made,
    /// It does not exist, and a dry run would have created it.
    Missing,
}

/// The token expires even if the command is killed before revoking it. Policies and roles are copied within
/// minutes.
const TOKEN_TTL: &str = "1h";

impl TargetCluster {
    /// Creates a token for this import. Returns `None` if the caller is not an administrator.
    pub(super) async fn open(client: &Client, namespace: &str) -> Result<Option<Self>, CliError> {
        let root = match Server::with_temporary_root_token(client, TOKEN_TTL).await {
            Err(ClientError::Denied(_)) => return Ok(None),
            root => root?,
        };
        Ok(Some(Self {
            server: root.in_namespace(namespace)?,
            namespace: namespace.trim_matches('/').to_owned(),
        }))
    }

    pub(super) async fn revoke_token(self) {
        self.server.revoke_token().await;
    }

    /// Creates a KV mount like the source's, unless it exists.
    pub(super) async fn ensure_mount(
        &self,
        (source, source_mount): (&Source, &str),
        mount: &str,
        is_dry_run: bool,
        report: &mut Report,
    ) -> Result<MountState, CliError> {
        if !self.ensure_namespaces(is_dry_run, report).await? {
            return Ok(MountState::Missing);
        }
        let name = full_path(&self.namespace, mount);
        let unaddressable = || ClientError::Invalid(format!("{mount:?} is not a valid mount path"));
        let path = encode_path(mount).ok_or_else(unaddressable)?;
        let version = if source.has_versions { "2" } else { "1" };
        let source_mounts = source.server.mounts().await?;
        let source_entry = source_mounts
            .secret
            .get(&format!("{source_mount}/"))
            .cloned()
            .unwrap_or_default();
        // Terraform compares options literally, so the copy has no version that the source leaves out.
        let options = match source_entry["options"].get("version") {
            Some(_) => json!({ "version": version }),
            None => source_entry["options"].clone(),
        };
        let ttls = lease_ttls(&source.server, source_mount, source_entry).await?;
        let mounts = self.server.mounts().await?;
        let store = match mounts.secret.get(&format!("{mount}/")) {
            Some(mount_entry) if mount_entry["type"] != "kv" => {
                let engine = mount_entry["type"].as_str().unwrap_or_default();
                let reason = format!(
                    "{name:?} in Conclave is not a KV mount: its type is {engine:?}; choose another path \
                     with --to"
                );
                return Err(ClientError::Invalid(reason).into());
            }
            Some(mount_entry) => {
                let destination_version = mount_entry["options"]["version"].as_str().unwrap_or("1");
                if destination_version != version {
                    report.note(format!(
                        "{name} is KV version {version} at the source but version {destination_version} in this cluster, \
                         so its clients must use different paths."
                    ));
                } else if !source.has_versions {
                    let destination_ttls = lease_ttls(&self.server, mount, mount_entry.clone()).await?;
                    self.copy_ttls((&ttls, &destination_ttls), &name, &path, is_dry_run, report)
                        .await?;
                }
                MountState::Found
            }
            None => {
                report.record(&ImportResult::other("store", &name, Outcome::Copied))?;
                if is_dry_run {
                    return Ok(MountState::Missing);
                }
                let request = json!({"type": "kv", "options": options, "config": ttls});
                self.server.write(&format!("sys/mounts/{path}"), &request).await?;
                MountState::Made
            }
        };
        if let Some(rules) = source.rules.as_ref().filter(|_| source.has_versions) {
            self.copy_kv_config(rules, &name, &path, is_dry_run, report)
                .await?;
        }
        Ok(store)
    }

    /// Copies the TTLs of an existing KV v1 mount, unless it has its own. They tell clients when to read a secret again.
    async fn copy_ttls(
        &self,
        (source_ttls, destination_ttls): (&Fields, &Fields),
        name: &str,
        path: &str,
        is_dry_run: bool,
        report: &mut Report,
    ) -> Result<(), CliError> {
        if source_ttls == destination_ttls {
            return Ok(());
        }
        let outcome = if destination_ttls.is_empty() {
            if !is_dry_run {
                self.server
                    .write(&format!("sys/mounts/{path}/tune"), source_ttls)
                    .await?;
            }
            Outcome::Copied
        } else {
            Outcome::Differs("the mount has different lease TTLs in this cluster".to_owned())
        };
        report.record(&ImportResult::other("rules of", name, outcome))
    }

    /// Copies the KV mount's configuration, unless the destination's was already changed.
    async fn copy_kv_config(
        &self,
        source_settings: &KvSettings,
        name: &str,
        path: &str,
        is_dry_run: bool,
        report: &mut Report,
    ) -> Result<(), CliError> {
        let path = format!("{path}/config");
        let destination_settings: KvSettings = self.server.read(&path).await?.unwrap_or_default();
        if destination_settings.is_same(source_settings) {
            return Ok(());
        }
        let outcome = if destination_settings.are_default() {
            if !is_dry_run {
                for warning in warnings_of(&self.server.write(&path, source_settings).await?) {
                    report.note(format!("{name}: {warning}"));
                }
            }
            Outcome::Copied
        } else {
            Outcome::Differs("the mount has a different configuration in this cluster".to_owned())
        };
        report.record(&ImportResult::other("rules of", name, outcome))
    }

    async fn ensure_namespaces(&self, is_dry_run: bool, report: &mut Report) -> Result<bool, CliError> {
        let mut parent_path = String::new();
        for part in self.namespace.split('/').filter(|part| !part.is_empty()) {
            let server = self.server.in_namespace(&parent_path)?;
            let unaddressable = || ClientError::Invalid(format!("{part:?} is not a valid namespace name"));
            let path = format!("sys/namespaces/{}", encode_path(part).ok_or_else(unaddressable)?);
            parent_path = full_path(&parent_path, part);
            if server.read::<Value>(&path).await?.is_some() {
                continue;
            }
            report.record(&ImportResult::other("namespace", &parent_path, Outcome::Copied))?;
            if is_dry_run {
                return Ok(false);
            }
            server.write(&path, &json!({})).await?;
        }
        Ok(true)
    }
}

/// A KV mount's lease TTLs, without those that have Conclave's default. `entry` is from the mount table.
async fn lease_ttls(server: &Server, mount: &str, entry: Value) -> Result<Fields, ClientError> {
    let mut fields = Object::SecretMount(mount.to_owned())
        .mount_from_entry(server, entry)
        .await?;
    fields.retain(|name, ttl_s| name.ends_with("_lease_ttl") && *ttl_s != SYSTEM_TTL_S);
    Ok(fields)
}

/// Names the versions that are destroyed at the source, but can be undeleted in this mount.
pub(super) async fn report_recoverable(
    client: &Client,
    namespace: &str,
    mount: &str,
    secrets: Vec<DestroyedVersions>,
    report: &mut Report,
) -> Result<(), CliError> {
    if secrets.is_empty() {
        return Ok(());
    }
    let Some(cluster) = TargetCluster::open(client, namespace).await? else {
        report.note(
            "The source has destroyed versions. Any that an earlier import copied can be undeleted in this cluster; an \
             administrator's import names them.",
        );
        return Ok(());
    };
    let mut result = Ok(());
    for mut secret in secrets {
        result = secret.retain_recoverable(&cluster.server, mount).await;
        if result.is_err() {
            break;
        }
        for &version in &secret.versions {
            report.note(format!(
                "Version {version} of {} is destroyed at the source, but can be undeleted in this cluster. To destroy it: {}",
                secret.name,
                secret.command(namespace, mount, version)
            ));
        }
    }
    cluster.revoke_token().await;
    Ok(result?)
}
