//! The import blocks of one namespace: those that Conclave has, and the changes that this run makes to them.
//!
//! Invariants: a run changes only the blocks of its own source, and never sets one that an administrator has lifted.

use super::fields::digest_of;
use crate::{report::BlockState, server::Server};
use conclave_client::ClientError;
use conclave_proto::import_blocks::{
    BlockKind, CHANGES_MAX, ImportBlock, ImportBlockList, LIFT_ROUTE, REMOVE_ROUTE, ROUTE,
};
use conclave_vault_client::Reason;
use serde_json::json;
use std::{collections::BTreeMap, mem};

#[derive(Default)]
pub(super) struct Blocks {
    /// False below state machine version 15.
    pub(super) is_supported: bool,
    /// `None` in a dry run.
    server: Option<Server>,
    pub(super) source: String,
    /// By mount, kind and name. They include the changes that are not saved yet.
    entries: BTreeMap<(String, BlockKind, String), Vec<Entry>>,
    to_set: Vec<ImportBlock>,
    to_lift: Vec<ImportBlock>,
    to_remove: Vec<ImportBlock>,
}

struct Entry {
    block: ImportBlock,
    state: BlockState,
    /// Whether this run has found its cause.
    is_required: bool,
}

impl Blocks {
    /// `server` is a client of the namespace, which need not exist in a dry run.
    pub(super) async fn read(
        server: &Server,
        source_cluster_id: &str,
        is_dry_run: bool,
    ) -> Result<Self, ClientError> {
        let mut blocks = Self {
            server: (!is_dry_run).then(|| server.clone()),
            source: digest_of(&source_cluster_id),
            ..Self::default()
        };
        let Some(list) = server.read::<ImportBlockList>(ROUTE).await? else {
            let root_list = server.in_namespace("")?.read::<ImportBlockList>(ROUTE).await?;
            blocks.is_supported = root_list.is_some_and(|list| list.supported);
            return Ok(blocks);
        };
        blocks.is_supported = list.supported;
        for (list, state) in [
            (list.blocks, BlockState::Active),
            (list.lifted, BlockState::Lifted),
        ] {
            for block in list {
                let entries = blocks.entries.entry(target(&block)).or_default();
                entries.push(Entry {
                    block,
                    state,
                    is_required: false,
                });
            }
        }
        Ok(blocks)
    }

    /// Sets a block whose cause exists, or lifts it if `is_kept`. Returns whether it is active.
    pub(super) fn require(&mut self, mut block: ImportBlock, is_kept: bool) -> bool {
        block.source.clone_from(&self.source);
        let entries = self.entries.entry(target(&block)).or_default();
        let is_same =
            |entry: &Entry| entry.block.missing == block.missing && entry.block.source == block.source;
        let stored = entries
            .iter()
            .position(is_same)
            .map(|index| entries.remove(index));
        let was_lifted = stored
            .as_ref()
            .is_some_and(|entry| entry.state == BlockState::Lifted);
        if self.is_supported && !was_lifted {
            // Only a block that exists can be lifted, which later runs then respect.
            if stored.is_none_or(|entry| entry.block != block) {
                self.to_set.push(block.clone());
            }
            self.to_lift.extend(is_kept.then(|| block.clone()));
        }
        let state = match (was_lifted || is_kept, self.is_supported) {
            (true, _) => BlockState::Lifted,
            (false, true) => BlockState::Active,
            (false, false) => BlockState::Unenforced,
        };
        entries.push(Entry {
            block,
            state,
            is_required: true,
        });
        state == BlockState::Active
    }

    /// Removes the blocks whose cause is gone, also lifted ones. Those that this run requires stay.
    pub(super) fn release(&mut self, is_gone: impl Fn(&ImportBlock) -> bool) {
        for entries in self.entries.values_mut() {
            entries.retain(|entry| {
                let is_removed =
                    !entry.is_required && entry.block.source == self.source && is_gone(&entry.block);
                self.to_remove.extend(is_removed.then(|| entry.block.clone()));
                !is_removed
            });
        }
    }

    /// An active block of any source that applies to the same object as `block`, or to its whole mount.
    pub(super) fn covering(&self, block: &ImportBlock) -> Option<&ImportBlock> {
        let targets = [
            target(block),
            (block.mount.clone(), BlockKind::Mount, String::new()),
        ];
        let mut entries = targets
            .iter()
            .filter_map(|target| self.entries.get(target))
            .flatten();
        entries
            .find(|entry| entry.state == BlockState::Active)
            .map(|entry| &entry.block)
    }

    /// Whether a block of the same object as `block` was lifted.
    pub(super) fn is_lifted(&self, block: &ImportBlock) -> bool {
        let mut entries = self.entries.get(&target(block)).into_iter().flatten();
        entries.any(|entry| entry.state == BlockState::Lifted)
    }

    /// The first active block of any source that matches.
    pub(super) fn active(&self, matches: impl Fn(&ImportBlock) -> bool) -> Option<&ImportBlock> {
        self.all()
            .find_map(|(block, state)| (state == BlockState::Active && matches(block)).then_some(block))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&ImportBlock, BlockState)> {
        self.entries
            .values()
            .flatten()
            .map(|entry| (&entry.block, entry.state))
    }

    /// Stores the changes. New blocks come first, so that an object whose cause has changed is never without one.
    pub(super) async fn save(&mut self) -> Result<(), ClientError> {
        let Some(server) = self.server.clone() else {
            return Ok(());
        };
        while !self.to_set.is_empty() {
            let blocks = mem::take(&mut self.to_set);
            for mount_blocks in blocks.chunk_by(|block, next| block.mount == next.mount) {
                self.set(&server, mount_blocks).await?;
            }
        }
        for (route, blocks) in [
            (LIFT_ROUTE, &mut self.to_lift),
            (REMOVE_ROUTE, &mut self.to_remove),
        ] {
            for batch in mem::take(blocks).chunks(CHANGES_MAX) {
                server.write(route, &json!({ "blocks": batch })).await?;
            }
        }
        Ok(())
    }

    /// Sets blocks of one mount. If they do not fit, the whole mount needs one.
    async fn set(&mut self, server: &Server, blocks: &[ImportBlock]) -> Result<(), ClientError> {
        for (index, batch) in blocks.chunks(CHANGES_MAX).enumerate() {
            let response = server
                .http()
                .post(&format!("/v1/{ROUTE}"), &json!({ "blocks": batch }))
                .await?;
            if response.status.is_success() {
                continue;
            }
            let has_fallback = matches!(batch[0].kind, BlockKind::Role | BlockKind::Key);
            if response.vault().reason() != Reason::TooManyImportBlocks || !has_fallback {
                return Err(response.refusal());
            }
            self.block_mount_instead(&blocks[index * CHANGES_MAX..]);
            break;
        }
        Ok(())
    }

    /// Replaces blocks that do not fit with one for each cause.
    fn block_mount_instead(&mut self, blocks: &[ImportBlock]) {
        for block in blocks {
            let entries = self.entries.entry(target(block)).or_default();
            let index = entries.iter().position(|entry| entry.block == *block);
            if index.is_some_and(|index| entries.remove(index).state == BlockState::Active) {
                let reason = "it has too many blocked objects to name each";
                self.require(
                    ImportBlock::new(&block.mount, BlockKind::Mount, "", &block.missing, reason),
                    false,
                );
            }
        }
    }
}

/// The object that a block applies to.
pub(super) fn target(block: &ImportBlock) -> (String, BlockKind, String) {
    (block.mount.clone(), block.kind, block.name.clone())
}
