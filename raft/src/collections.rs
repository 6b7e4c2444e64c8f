//! Builds small ordered maps with little code.

use std::collections::BTreeMap;

/// Collects pairs into a [`BTreeMap`]. `collect` sorts them first, and compiles a sort of about 10 kB for each call.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// As with `collect`, the last value of a repeated key wins.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_equals_a_collected_one() {
        let pairs = [(2, "b"), (1, "a"), (2, "c")];
        assert_eq!(pairs.into_iter().collect_map(), BTreeMap::from(pairs));
    }
}
