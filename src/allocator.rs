//! Detects a build without mimalloc's settings for locked memory (`docs/dev/decisions/dependencies.md`).
//!
//! `.cargo/config.toml` compiles them in, but `cargo install --git` does not read that file. They cannot be applied at
//! run time: only the arena limit has an environment variable, and that limit alone leaks memory.

const COMPILER_FLAGS: &str = "-DMI_DEFAULT_ARENA_MAX_OBJECT_SIZE=256 -DMI_NO_ALIGNED_HINT";

/// The warning to log at startup if this binary lacks the settings.
pub(crate) fn build_warning() -> Option<String> {
    // Whether this was a cross build is unknown here, so both cases are checked.
    [option_env!("HOST_CFLAGS"), option_env!("TARGET_CFLAGS")]
        .into_iter()
        .find_map(|flags| warning_for(&[option_env!("CFLAGS"), flags]))
}

fn warning_for(variables: &[Option<&str>]) -> Option<String> {
    let flags = || {
        variables
            .iter()
            .flatten()
            .flat_map(|flags| flags.split_whitespace())
    };
    let has_settings = COMPILER_FLAGS
        .split(' ')
        .all(|required_flag| flags().any(|flag| flag == required_flag));
    (!has_settings).then(|| {
        format!(
            "this binary was built without the allocator's settings, so it may not release freed memory; \
             rebuild it with CFLAGS='{COMPILER_FLAGS}'"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mimalloc::MiMalloc;
    use std::{collections::BTreeSet, fs, hint::black_box};

    #[global_allocator]
    static ALLOCATOR: MiMalloc = MiMalloc;

    const MIB: usize = 1024 * 1024;
    /// For each range of addresses of this size that it ever used, mimalloc keeps 64 KiB of its page map.
    const PAGE_MAP_RANGE_BYTES: usize = 512 * MIB;

    fn allocate(size_bytes: usize) -> Vec<u8> {
        black_box(Vec::with_capacity(size_bytes))
    }

    fn is_mapped(address: usize) -> bool {
        let maps = fs::read_to_string("/proc/self/maps").unwrap();
        maps.lines().any(|line| {
            let mut bounds = line.split(['-', ' ']);
            let mut bound = || usize::from_str_radix(bounds.next().unwrap(), 16).unwrap();
            (bound()..bound()).contains(&address)
        })
    }

    #[test]
    fn the_addresses_of_large_allocations_are_reused() {
        let ranges: BTreeSet<usize> = (0..5_000)
            .map(|_| allocate(MIB))
            .map(|buffer| buffer.as_ptr().addr() / PAGE_MAP_RANGE_BYTES)
            .collect();
        assert!(ranges.len() < 8, "the page map grew by {} ranges", ranges.len());
    }

    /// Unmapping is the only way in which mimalloc can return locked memory.
    #[test]
    fn a_large_allocation_is_unmapped_when_it_is_freed() {
        let buffer = allocate(128 * MIB);
        // The middle, because new mappings may take either end.
        let middle = buffer.as_ptr().addr() + 64 * MIB;
        assert!(is_mapped(middle));
        drop(buffer);
        assert!(!is_mapped(middle));
    }

    #[test]
    fn the_build_configuration_has_the_same_settings() {
        let configuration = include_str!("../.cargo/config.toml");
        for variable in ["HOST_CFLAGS", "TARGET_CFLAGS"] {
            assert!(configuration.contains(&format!("{variable} = \"{COMPILER_FLAGS}\"")));
        }
    }

    #[test]
    fn only_a_build_without_the_settings_warns() {
        assert_eq!(build_warning(), None);
        assert_eq!(warning_for(&[Some(&format!("-O2 {COMPILER_FLAGS}")), None]), None);
        let other_limit = COMPILER_FLAGS.replace("=256", "=2560");
        for flags in [
            None,
            Some("-O2"),
            Some("-DMI_DEFAULT_ARENA_MAX_OBJECT_SIZE=256"),
            Some(&other_limit),
        ] {
            assert!(warning_for(&[flags]).unwrap().contains(COMPILER_FLAGS));
        }
    }
}
