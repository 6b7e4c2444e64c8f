//! Decides whether a server can list a directory. If it cannot, a different `list` capability changes no request.

use crate::snapshot::{Gap, Namespace};

/// The paths that every namespace has, or below which are its auth mounts.
const BUILT_IN: [&str; 4] = ["auth", "cubbyhole", "identity", "sys"];
/// The routes of a KV v2 mount that can be listed.
const KV_V2_LISTS: [&str; 2] = ["metadata", "detailed-metadata"];
/// In a sample path, this ends a segment that stands for any with the same beginning.
const ANY_TEXT: char = '…';

/// Whether a list of this sample path, which ends in a slash, may succeed in the namespace.
pub(super) fn may_be_listed(namespace: &Namespace, directory: &str) -> bool {
    let is_below = |root: &str| may_be_below(directory, root);
    let has_gap = namespace.gaps.contains(&Gap::MountTable) || namespace.gaps.contains(&Gap::Namespaces);
    // No other mount or namespace can be inside a known mount.
    (has_gap && !is_in_mount(namespace, directory))
        || BUILT_IN.into_iter().any(is_below)
        || namespace.children.keys().any(|name| is_below(name))
        || namespace
            .secret_mounts
            .iter()
            .any(|(path, mount)| match mount.has_versions() {
                true => KV_V2_LISTS
                    .iter()
                    .any(|route| is_below(&format!("{path}/{route}"))),
                false => is_below(path),
            })
}

/// Whether a sample path is inside one of the namespace's secrets engines.
pub(super) fn is_in_mount(namespace: &Namespace, sample: &str) -> bool {
    let mut relative_paths = namespace
        .secret_mounts
        .keys()
        .filter_map(|mount| sample.strip_prefix(mount.as_str()));
    relative_paths.any(|path| path.starts_with('/'))
}

/// Whether a sample path stands for `root` or a path below it. A last segment with any text may stand for several.
fn may_be_below(sample: &str, root: &str) -> bool {
    let sample = sample.trim_end_matches('/');
    let mut segments = sample.split('/');
    root.split('/').all(|expected| match segments.next() {
        Some(segment) => match segment.strip_suffix(ANY_TEXT) {
            Some(prefix) => expected.starts_with(prefix),
            None => segment == expected,
        },
        None => sample.ends_with(ANY_TEXT),
    })
}
