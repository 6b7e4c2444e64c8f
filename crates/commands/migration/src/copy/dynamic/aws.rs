//! Copies the configuration and the roles of an AWS mount.

use super::{dependency_obstacle, root_credential::RootCredential};
use crate::{
    copy::{
        engines::{MountPair, Outcome},
        namespace::NamespaceCopy,
    },
    report::{Kind, Status},
    snapshot::{Fields, normalize::is_unset},
};
use conclave_client::ClientError;

const ROOT: &str = "config/root";
const OWN_IDENTITY: &str = "the source uses its own AWS identity; supply access_key and secret_key with --credentials, or name \
                            the mount in the nodes' outbound.cloud_identity_mounts";

impl NamespaceCopy<'_> {
    pub(super) async fn copy_aws_mount(&mut self, mut mount: MountPair) -> Result<(), ClientError> {
        mount.reduce_to_settings = |fields| drop(fields.remove("secret_key_set"));
        let (mount, root_label) = (&mount, self.engine_label(&mount, ROOT));
        let outcome = self.copy_aws_root(mount).await?;
        let is_unconfigured = outcome.is_none();
        let outcome = outcome.unwrap_or_else(|| Outcome::held(Status::NotCopied, OWN_IDENTITY));
        let root_status = self.finish_engine_object(Kind::Connection, root_label.clone(), outcome);
        self.copy_engine_object(mount, Kind::Config, "config/lease", &|_| Vec::new())
            .await?;

        if let Some(names) = self
            .list_engine_objects(mount, Kind::DynamicRole, "roles")
            .await?
        {
            for name in &names {
                let route = format!("roles/{name}");
                let obstacle = dependency_obstacle(&root_label, root_status).filter(|_| !is_unconfigured);
                let outcome = match (self.read_source_object(mount, &route).await?, obstacle) {
                    (Ok(None), _) => continue,
                    (Err(outcome), _) | (_, Some(outcome)) => outcome,
                    (Ok(Some(mut fields)), None) => {
                        // Vault ignores the tags of any other type, and Conclave rejects them.
                        if fields
                            .get("credential_type")
                            .is_some_and(|kind| kind != "iam_user")
                        {
                            fields.remove("iam_tags");
                        }
                        self.write_engine_object(mount, Kind::DynamicRole, &route, fields, false)
                            .await?
                    }
                };
                self.finish_dynamic_object(mount, Kind::DynamicRole, &route, outcome);
            }
            self.prune_engine_objects(mount, Kind::DynamicRole, "roles", &names)
                .await?;
        }
        self.report_aws_static_roles(mount).await
    }

    /// `None` if the source has no configuration, and Conclave gets none.
    async fn copy_aws_root(&mut self, mount: &MountPair) -> Result<Option<Outcome>, ClientError> {
        let source_fields = match self.read_source_object(mount, ROOT).await? {
            Ok(fields) => fields,
            Err(outcome) => return Ok(Some(outcome)),
        };
        let is_configured = source_fields.is_some();
        let mut fields: Fields = source_fields.unwrap_or_default();
        let has_key = fields.get("access_key").is_some_and(|key| !is_unset(key));
        let credential = RootCredential {
            account_field: "access_key",
            secret_field: "secret_key",
            is_needed: true,
            revealed_secret: None,
        };
        let mut plan = self
            .plan_root_credential(mount, ROOT, &mut fields, credential)
            .await?;
        let mut notes = Vec::new();
        if !has_key && !plan.is_complete {
            if !is_configured {
                return Ok(None);
            }
            // No single secret completes it.
            plan.is_complete = true;
            notes.push(OWN_IDENTITY.to_owned());
        }
        let outcome = self.write_with_root_credential(mount, ROOT, fields, plan).await?;
        Ok(Some(outcome.with_notes(notes)))
    }

    async fn report_aws_static_roles(&mut self, mount: &MountPair) -> Result<(), ClientError> {
        let Some(names) = mount.source.listing::<Fields>(&mount.url("static-roles")).await? else {
            let label = self.engine_label(mount, "static-roles");
            self.report.note(format!(
                "{label} cannot be listed at the source. Conclave has no static roles for AWS."
            ));
            return Ok(());
        };
        let names = names
            .get("keys")
            .and_then(|keys| keys.as_array())
            .into_iter()
            .flatten();
        for name in names.filter_map(|name| name.as_str()) {
            let label = self.engine_label(mount, &format!("static-roles/{name}"));
            self.report.record(
                Kind::StaticRole,
                label,
                Status::Unsupported,
                "Conclave has no static roles for AWS",
            );
        }
        Ok(())
    }
}
