//! Marks the version that an importer undeletes at the source to read its value.
//!
//! Invariant: the mark is stored before the version is undeleted, and stays until a request shows that the version is
//! no longer readable at the source. Until then the secret is in conflict, so no import takes it for a readable one.
//!
//! The mark is a suffix of [`SecretMetadata::imported`], so it needs no permission of its own, and the command that
//! creates the version removes it.

use super::{ImportedSecret, ImportedState, ImportedVersion, ImportedVersions};
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::model::Version;
use conclave_proto::messages::UNDELETING;

/// Identifies a version by its number and write time, so it matches none of a secret that was created again.
#[derive(PartialEq, Eq)]
pub(super) struct UndeletionMark(String);

/// It is stored.
const SEPARATOR: &str = " undeleting ";

impl UndeletionMark {
    pub(super) fn new(number: Version, version: &ImportedVersion) -> Self {
        Self(format!("{number} {}", version.written))
    }

    /// The missing version that the importer undeletes after this request, and its mark.
    pub(super) fn announced(source: &ImportedSecret, missing: &[Version]) -> Option<(Version, Self)> {
        let ImportedVersions::Numbered(versions) = &source.versions else {
            return None;
        };
        let (number, version) = versions.iter().find(|(number, version)| {
            version.state == ImportedState::Recoverable
                && version.value.is_none()
                && version.description == UNDELETING
                && missing.contains(number)
        })?;
        Some((*number, Self::new(*number, version)))
    }

    /// Removes the mark from stored metadata.
    pub(super) fn take_from(metadata: &mut SecretMetadata) -> Option<Self> {
        let start = metadata.imported.find(SEPARATOR)?;
        let mark = metadata.imported.split_off(start + SEPARATOR.len());
        metadata.imported.truncate(start);
        Some(Self(mark))
    }

    pub(super) fn add_to(&self, metadata: &mut SecretMetadata) {
        metadata.imported.push_str(SEPARATOR);
        metadata.imported.push_str(&self.0);
    }
}
