//! Finds the imported secrets that no longer exist at the source, and prunes them. The cluster decides which secrets an
//! import from this source created, and whether they were changed since.

use super::{ledger::Record, namespace::NamespaceCopy, options::Choice, secrets::Listing};
use crate::{
    report::Status,
    secrets::{
        source::Source,
        walk::{self, WalkItem},
    },
    server::{Server, encode_path},
    snapshot::Object,
};
use conclave_client::ClientError;
use futures::{StreamExt, TryStreamExt, future};
use jiff::Timestamp;
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeSet, pin::pin};

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    Prunable,
    Deleted,
    Changed,
    NotImported,
}

/// Asks the cluster about the secrets of one mount.
struct Pruner<'p> {
    server: Server,
    mount: &'p str,
    /// The IDs of the source's mounts at this path: the current one, and those that it replaced.
    source_ids: Vec<String>,
}

impl NamespaceCopy<'_> {
    /// Reports or prunes the secrets of a mount that `source_listing` does not list. It is `None` if the whole mount is gone.
    pub(super) async fn sweep_mount(
        &mut self,
        mount: &str,
        source_listing: Option<(&Source, &Listing)>,
    ) -> Result<(), ClientError> {
        let (options, progress) = (self.run.options, self.run.progress);
        let is_complete = source_listing.is_none_or(|(_, listing)| listing.hidden_prefixes.is_empty());
        let may_exist_at_source = |name: &str| {
            source_listing.is_some_and(|(_, listing)| {
                listing.names.contains(name)
                    || listing
                        .hidden_prefixes
                        .iter()
                        .any(|hidden_prefix| name.starts_with(hidden_prefix))
            })
        };
        let prefix = self.secret_path(mount, "");
        let prunes = |name: &str| {
            options.prunes
                && is_complete
                && options.choices.of(&format!("{prefix}{name}")) != Some(Choice::Keep)
        };
        let ledger_prefix = format!("#{prefix}");
        let overwritten_names: BTreeSet<String> = self
            .ledger
            .below(&ledger_prefix)
            .map(|(name, _)| name.to_owned())
            .collect();
        let pruner = self.pruner(mount, source_listing.map(|(source, _)| source));
        let sweep =
            async |item: Result<WalkItem, ClientError>| -> Result<Option<(String, Verdict)>, ClientError> {
                let name = match item? {
                    WalkItem::Secret(name) if !may_exist_at_source(&name) => name,
                    _ => return Ok(None),
                };
                let verdict = pruner.ask(&name, true).await?;
                if verdict == Verdict::Deleted
                    || (verdict == Verdict::NotImported && !overwritten_names.contains(&name))
                {
                    return Ok(None);
                }
                // A policy can filter a listing, and a secret can be created during one.
                if let Some((source, _)) = source_listing
                    && !is_absent(source, &name).await?
                {
                    return Ok(None);
                }
                if verdict == Verdict::Prunable && prunes(&name) && !options.is_dry_run {
                    let verdict = pruner.ask(&name, false).await?;
                    return Ok(Some((name, verdict)));
                }
                Ok(Some((name, verdict)))
            };
        self.start_step("looking for deleted secrets in", mount, 0);
        let destination = Source::open(self.destination_server.clone(), &self.source.path, mount).await?;
        let mut swept = pin!(
            walk::all(&destination, progress.is_stopped)
                .map(|item| sweep(item))
                .buffer_unordered(options.concurrency)
        );
        while let Some(sweep_result) = swept.next().await {
            progress.tick();
            let Some((name, mut verdict)) = sweep_result? else {
                continue;
            };
            if verdict != Verdict::Prunable && overwritten_names.contains(&name) {
                let is_dry_run = !prunes(&name) || options.is_dry_run;
                verdict = self
                    .prune_overwritten(&destination, mount, &name, is_dry_run)
                    .await?;
            }
            let (status, detail) = match verdict {
                Verdict::Deleted => continue,
                Verdict::NotImported => (
                    Status::DeletedAtSource,
                    "it is still readable in Conclave; an overwritten KV v1 secret is not pruned, so delete it yourself",
                ),
                Verdict::Changed => (
                    Status::DeletedAtSource,
                    "it was changed or restored in Conclave, so it is not pruned",
                ),
                _ if !prunes(&name) && options.prunes && !is_complete => (
                    Status::DeletedAtSource,
                    "it is not pruned, because the token may not list the whole mount",
                ),
                _ if !prunes(&name) => (
                    Status::DeletedAtSource,
                    "it is still readable in Conclave; --prune deletes it",
                ),
                _ if destination.has_versions => (Status::Pruned, "`conclave secret restore` restores it"),
                _ => (
                    Status::Pruned,
                    "`conclave secret restore` restores it within 7 days",
                ),
            };
            self.report_secret(mount, &name, status, detail.to_owned());
        }
        progress.check()
    }

    /// Like [`Pruner::ask`], for a secret that an import has overwritten.
    async fn prune_overwritten(
        &mut self,
        destination: &Source,
        mount: &str,
        name: &str,
        is_dry_run: bool,
    ) -> Result<Verdict, ClientError> {
        if !destination.has_versions {
            return Ok(Verdict::NotImported);
        }
        let (label, path) = (
            self.secret_path(mount, name),
            encode_path(name).unwrap_or_default(),
        );
        let local = destination.state(&path).await?.unwrap_or_default();
        let versions = local.versions.readable(Timestamp::now());
        if versions.is_empty() {
            return Ok(Verdict::Deleted);
        }
        if !self.is_as_overwritten(&label, &local) {
            return Ok(Verdict::Changed);
        }
        if !is_dry_run {
            let (route, body) = (
                format!("{}/delete/{path}", destination.path),
                json!({ "versions": versions }),
            );
            match destination.server.write(&route, &body).await {
                Err(ClientError::Invalid(_)) => return Ok(Verdict::Changed),
                result => drop(result?),
            }
            // A secret that is restored later then differs from the record, and is not pruned again.
            let local = destination.state(&path).await?.unwrap_or_default();
            self.record_overwritten(destination, &label, &local).await?;
        }
        Ok(Verdict::Prunable)
    }

    /// The end of a conflict's description, which tells the operator what `--overwrite` would replace.
    pub(super) async fn describe_local_changes(
        &self,
        source: &Source,
        mount: &str,
        name: &str,
    ) -> Result<&'static str, ClientError> {
        let pruner = self.pruner(mount, Some(source));
        Ok(match pruner.ask(name, true).await? {
            Verdict::Prunable => "; all its readable values in Conclave were imported",
            Verdict::Deleted => "; it has no readable value in Conclave",
            Verdict::Changed | Verdict::NotImported => "; it may have values that only Conclave has",
        })
    }

    /// Whether a mount holds no secret that was written or changed in Conclave.
    pub(super) async fn has_only_imported_secrets(&self, mount: &str) -> Result<bool, ClientError> {
        let destination = Source::open(self.destination_server.clone(), &self.source.path, mount).await?;
        let pruner = &self.pruner(mount, None);
        let verdicts = walk::all(&destination, self.run.progress.is_stopped).map(|item| async move {
            match item? {
                WalkItem::Secret(name) => pruner.ask(&name, true).await,
                WalkItem::Hidden(_) => Ok(Verdict::NotImported),
            }
        });
        let verdicts = verdicts.buffer_unordered(self.run.options.concurrency);
        let is_imported = verdicts
            .try_all(|verdict| future::ready(matches!(verdict, Verdict::Prunable | Verdict::Deleted)))
            .await?;
        self.run.progress.check().map(|()| is_imported)
    }

    fn pruner<'p>(&self, mount: &'p str, source: Option<&Source>) -> Pruner<'p> {
        let record = self.record(&Object::SecretMount(mount.to_owned()));
        let mut source_ids = record.map(Record::source_accessors).unwrap_or_default();
        if let Some(source) = source.filter(|source| !source_ids.contains(&source.id)) {
            source_ids.insert(0, source.id.clone());
        }
        Pruner {
            server: self.destination_server.clone(),
            mount,
            source_ids,
        }
    }
}

impl Pruner<'_> {
    async fn ask(&self, name: &str, is_dry_run: bool) -> Result<Verdict, ClientError> {
        for source_id in &self.source_ids {
            let verdict = self.ask_for_source(name, source_id, is_dry_run).await?;
            if verdict != Verdict::NotImported {
                return Ok(verdict);
            }
        }
        Ok(Verdict::NotImported)
    }

    async fn ask_for_source(
        &self,
        name: &str,
        source_id: &str,
        is_dry_run: bool,
    ) -> Result<Verdict, ClientError> {
        #[derive(Deserialize)]
        struct Response {
            verdict: Verdict,
        }
        let request =
            json!({"mount": self.mount, "secret": name, "source": source_id, "dry_run": is_dry_run});
        match self
            .server
            .query::<Response>("sys/import/prune-secret", &request)
            .await
        {
            // For example, it is protected from deletion.
            Err(ClientError::Invalid(_)) if !is_dry_run => Ok(Verdict::Changed),
            response => Ok(response?.map_or(Verdict::NotImported, |response| response.verdict)),
        }
    }
}

/// Whether the source says that it does not have a secret.
async fn is_absent(source: &Source, name: &str) -> Result<bool, ClientError> {
    let Some(name) = encode_path(name) else {
        return Ok(false);
    };
    let metadata = if source.has_versions { "metadata/" } else { "" };
    let response = source
        .server
        .get(&format!("{}/{metadata}{name}", source.path))
        .await?;
    Ok(response.status == StatusCode::NOT_FOUND)
}
