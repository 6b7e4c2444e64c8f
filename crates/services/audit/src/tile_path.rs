//! Tile paths in C2SP's tlog-tiles layout: `tile/LEVEL/NUMBER`, with the number in groups of three digits,
//! followed by `.p/WIDTH` for a partial tile.

use conclave_cluster::audit::{TILE_HASHES, TILE_HEIGHT};
use tlog_tiles::Tile;

/// The number of hashes in a full tile.
pub(crate) const FULL_WIDTH: u32 = TILE_HASHES as u32;

/// The path of a tile.
pub(crate) fn tile_path(tile: &Tile) -> String {
    // The library's path includes the height, as Go's checksum database does.
    tile.path().replacen(&format!("tile/{TILE_HEIGHT}/"), "tile/", 1)
}

/// Parses a tile path, or returns `None` if it is invalid. The library's own parser panics on some paths.
pub fn parse_tile_path(path: &str) -> Option<Tile> {
    let (level, rest) = path.strip_prefix("tile/")?.split_once('/')?;
    let (number, width) = match rest.split_once(".p/") {
        Some((number, width)) => (number, width.parse().ok()?),
        None => (rest, FULL_WIDTH),
    };
    let level = level.parse().ok().filter(|level| *level < 64)?;
    let digits: String = number
        .split('/')
        .map(|group| group.trim_start_matches('x'))
        .collect();
    if !(1..=FULL_WIDTH).contains(&width) {
        return None;
    }
    let tile = Tile::new(TILE_HEIGHT, level, digits.parse().ok()?, width, false);
    // Accept only the canonical spelling.
    (tile_path(&tile) == path).then_some(tile)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn paths_match_the_specification() {
        let tile = |level, number, width| Tile::new(TILE_HEIGHT, level, number, width, false);
        assert_eq!(tile_path(&tile(0, 1_234_067, 256)), "tile/0/x001/x234/067");
        assert_eq!(tile_path(&tile(63, 5, 17)), "tile/63/005.p/17");
        for wrong in [
            "",
            "tile/0/5",
            "tile/0/0005",
            "tile/00/005",
            "tile/+0/005",
            "tile/64/005",
            "tile/0/001/005",
            "tile/0/x001/x005",
            "tile/0/005.p/0",
            "tile/0/005.p/256",
            "tile/0/005.p/017",
            "tile/0/005.p/",
            "tile/0/005/",
            "tile/0/x000/005",
            "tile/entries/005",
            "tile/0/x018/x446/x744/x073/x709/x551/616",
        ] {
            assert_eq!(parse_tile_path(wrong), None, "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn tile_paths_round_trip(level in 0_u8..64, number: u64, width in 1..=FULL_WIDTH) {
            let tile = Tile::new(TILE_HEIGHT, level, number, width, false);
            prop_assert_eq!(parse_tile_path(&tile_path(&tile)), Some(tile));
        }

        #[test]
        fn garbage_never_panics(path in "tile/[0-9x/.p]*") {
            let _ = parse_tile_path(&path);
        }
    }
}
