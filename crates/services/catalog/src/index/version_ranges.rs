//! A secret's version numbers, stored as ranges. There can be millions of secrets, and nearly all have
//! consecutive versions.

use conclave_cluster::{
    model::{NumberRanges, Version},
    state::VersionSummary,
};
use std::{slice, sync::Arc};

/// A secret's existing versions and its active version.
#[derive(Clone, Default)]
pub struct VersionRanges {
    active: Option<Version>,
    ranges: Ranges,
}

/// Inclusive ranges of version numbers.
#[derive(Clone)]
enum Ranges {
    /// One range. It is empty if its end is below its start.
    One((u32, u32)),
    Several(Arc<[(u32, u32)]>),
}

const NONE: Ranges = Ranges::One((1, 0));

impl VersionRanges {
    /// The active version, unless that is deleted.
    pub fn active(&self) -> Option<Version> {
        self.active
    }

    /// The versions that are neither deleted nor destroyed, in order.
    pub fn numbers(&self) -> impl Iterator<Item = Version> + '_ {
        let ranges = match &self.ranges {
            Ranges::One(range) => slice::from_ref(range),
            Ranges::Several(ranges) => ranges,
        };
        ranges
            .iter()
            .flat_map(|&(first, last)| first..=last)
            .filter_map(Version::new)
    }
}

impl From<&VersionSummary> for VersionRanges {
    fn from(outline: &VersionSummary) -> Self {
        Self {
            active: outline.active,
            ranges: (&outline.held).into(),
        }
    }
}

impl From<&NumberRanges> for Ranges {
    fn from(ranges: &NumberRanges) -> Self {
        match ranges.ranges() {
            [] => NONE,
            [range] => Self::One(*range),
            several => Self::Several(several.into()),
        }
    }
}

impl Default for Ranges {
    fn default() -> Self {
        NONE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back_in_order() {
        for numbers in [&[][..], &[3], &[1, 2, 3], &[1, 3, 4, 9]] {
            let mut number_ranges = NumberRanges::default();
            let versions = numbers.iter().copied().filter_map(Version::new);
            versions.for_each(|version| number_ranges.insert(version));
            let outline = VersionSummary {
                active: number_ranges.highest(),
                held: number_ranges,
                count: 0,
                is_deleted: false,
                until_ms: None,
            };
            let version_ranges = VersionRanges::from(&outline);
            assert_eq!(
                version_ranges.numbers().map(Version::get).collect::<Vec<_>>(),
                numbers
            );
            assert_eq!(version_ranges.active(), outline.active);
        }
        assert!(size_of::<VersionRanges>() <= 24);
    }
}
