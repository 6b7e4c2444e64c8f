//! A mirror of the audit log's Merkle tree: a directory with the newest checkpoint and the tiles, in C2SP's
//! tlog-tiles layout. Any static web server can serve it, and verifying against it needs no cluster.
//!
//! Invariant: the checkpoint is replaced last, and only by one that continues it. By then every tile that its
//! tree needs and the cluster still has is on disk, and was checked against its parent tile. Files left by an
//! interrupted run are checked again by the next run.

pub use conclave_shared_errors::audit::MirrorError;

use super::{
    Checkpoint, CheckpointError, continuation_fault,
    tile_path::{FULL_WIDTH, tile_path},
};
use conclave_cluster::audit::{HASH_BYTES, SavedRoots, TILE_HASHES, TILE_HEIGHT};
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::Serialize;
use std::{
    collections::HashMap,
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    path::PathBuf,
};
use tlog_tiles::{Hash, HashReader, Tile};

/// A mirror directory, which need not exist yet.
pub struct Mirror {
    directory: PathBuf,
}

/// The result of updating a mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct MirrorUpdate {
    /// The number of entries in the log.
    pub size: u64,
    /// The number of tiles written.
    pub new_tiles: u64,
}

/// A signed note and its parsed content.
struct SignedNote {
    note: String,
    checkpoint: Checkpoint,
}

/// The tiles that [`edge_tiles`] selects, verified against the checkpoint's root.
struct EdgeTiles {
    size: u64,
    tiles: HashMap<Tile, Vec<u8>>,
}

/// The maximum number of tile levels.
const LEVELS: u8 = (u64::BITS / TILE_HEIGHT as u32) as u8;
/// The number of tiles fetched concurrently.
const CONCURRENT_FETCHES: usize = 16;

const CHECKPOINT: &str = "checkpoint";
const LOCK: &str = ".lock";
/// The temporary file that is renamed into place when it is complete.
const UNFINISHED: &str = ".unfinished";

impl Mirror {
    /// Uses this directory as a mirror.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Updates the mirror to the log's current checkpoint, which a majority of the nodes in `keys` must have
    /// signed. `fetch` downloads a tile or the checkpoint by its path.
    pub async fn update<E: From<MirrorError>>(
        self,
        keys: &[String],
        fetch: impl AsyncFn(String) -> Result<Vec<u8>, E>,
    ) -> Result<MirrorUpdate, E> {
        let _lock = self.lock()?;
        let before = self.checkpoint()?;
        let now = SignedNote::parse(fetch(CHECKPOINT.to_owned()).await?)?;
        Checkpoint::open(&now.note, keys).map_err(MirrorError::from)?;
        let (old_size, size) = (before.as_ref().map_or(0, SignedNote::size), now.size());
        let mut tiles = HashMap::new();
        for tile in edge_tiles(old_size, size) {
            tiles.insert(tile, fetch(tile_path(&tile)).await?);
        }
        let edge_tiles = EdgeTiles::check(&now.checkpoint.roots, tiles)?;
        check_continuation(before, &now, &edge_tiles)?;
        let mut new_tiles = 0;
        for (tile, hashes) in &edge_tiles.tiles {
            new_tiles += u64::from(self.write(tile, hashes)?);
        }
        // Go top down, so that each tile's parent exists.
        for level in (0..LEVELS).rev() {
            let first_unpruned = if level == 0 { now.checkpoint.roots.first } else { 0 };
            let first = full_tiles(old_size.max(first_unpruned), level);
            let missing = stream::iter(first..full_tiles(size, level)).map(|number| {
                let tile = Tile::new(TILE_HEIGHT, level, number, FULL_WIDTH, false);
                self.fetch_missing(tile, size, &fetch)
            });
            let mut missing = missing.buffered(CONCURRENT_FETCHES);
            while let Some(download) = missing.try_next().await? {
                if let Some((tile, hashes)) = download {
                    new_tiles += u64::from(self.write(&tile, &hashes)?);
                }
            }
        }
        self.replace_checkpoint(&now.note)?;
        Ok(MirrorUpdate { size, new_tiles })
    }

    /// Computes the root of the log's first `size` entries. A majority of `keys` must have signed the
    /// mirror's checkpoint.
    pub fn root(&self, size: u64, keys: &[String]) -> Result<[u8; HASH_BYTES], MirrorError> {
        let signed_note = self.checkpoint()?.ok_or(MirrorError::Empty)?;
        let roots = Checkpoint::open(&signed_note.note, keys)?.roots;
        if size > roots.size {
            let size = roots.size;
            return Err(MirrorError::Behind { size });
        }
        let read = |tile: Tile| {
            let path = tile_path(&tile);
            match fs::read(self.directory.join(&path)) {
                Ok(hashes) => Ok((tile, hashes)),
                Err(error) if error.kind() == ErrorKind::NotFound => Err(MirrorError::Incomplete(path)),
                Err(error) => Err(error.into()),
            }
        };
        let tiles: Result<_, MirrorError> = edge_tiles(size, roots.size).map(read).collect();
        EdgeTiles::check(&roots, tiles?)?.root(size)
    }

    /// Fetches a full tile unless a correct copy exists. An interrupted run can leave a partial file.
    async fn fetch_missing<E: From<MirrorError>>(
        &self,
        tile: Tile,
        size: u64,
        fetch: &impl AsyncFn(String) -> Result<Vec<u8>, E>,
    ) -> Result<Option<(Tile, Vec<u8>)>, E> {
        let expected = self.read_hash_from_parent(&tile, size)?;
        let is_right = |hashes: &[u8]| {
            hashes.len() == FULL_WIDTH as usize * HASH_BYTES && Tile::subtree_hash(hashes).0[..] == expected
        };
        let path = tile_path(&tile);
        if fs::read(self.directory.join(&path)).is_ok_and(|hashes| is_right(&hashes)) {
            return Ok(None);
        }
        let hashes = fetch(path.clone()).await?;
        if is_right(&hashes) {
            Ok(Some((tile, hashes)))
        } else {
            Err(MirrorError::WrongTile(path).into())
        }
    }

    /// Reads a full tile's hash from its parent tile.
    fn read_hash_from_parent(&self, tile: &Tile, size: u64) -> Result<Vec<u8>, MirrorError> {
        let parent = tile.parent(1, size).ok_or(MirrorError::WrongTiles)?;
        let hashes = fs::read(self.directory.join(tile_path(&parent)))?;
        let hash = hash_of(tile, &hashes).ok_or(MirrorError::WrongTiles)?;
        Ok(hash.to_vec())
    }

    /// Reads the mirror's checkpoint. There is none until the first run completes.
    fn checkpoint(&self) -> Result<Option<SignedNote>, MirrorError> {
        match fs::read(self.directory.join(CHECKPOINT)) {
            Ok(note) => SignedNote::parse(note).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Takes the lock that allows one update at a time.
    fn lock(&self) -> Result<File, MirrorError> {
        fs::create_dir_all(&self.directory)?;
        let lock = File::create(self.directory.join(LOCK))?;
        match lock.try_lock() {
            Ok(()) => Ok(lock),
            Err(TryLockError::WouldBlock) => Err(MirrorError::Busy),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// Writes a verified tile unless the same content exists, so that the current checkpoint's tiles are
    /// never touched. Returns whether it wrote the tile.
    fn write(&self, tile: &Tile, hashes: &[u8]) -> Result<bool, MirrorError> {
        let path = self.directory.join(tile_path(tile));
        if fs::read(&path).is_ok_and(|existing| existing == hashes) {
            return Ok(false);
        }
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let temp_path = self.directory.join(UNFINISHED);
        fs::write(&temp_path, hashes)?;
        fs::rename(temp_path, path)?;
        Ok(true)
    }

    /// Syncs all tiles, then replaces the checkpoint atomically.
    fn replace_checkpoint(&self, note: &str) -> Result<(), MirrorError> {
        let (directory, temp_path) = (File::open(&self.directory)?, self.directory.join(UNFINISHED));
        fs::write(&temp_path, note)?;
        // Sync the whole file system, because there can be a million tiles and their directories.
        rustix::fs::syncfs(&directory).map_err(io::Error::from)?;
        fs::rename(temp_path, self.directory.join(CHECKPOINT))?;
        Ok(directory.sync_all()?)
    }
}

impl EdgeTiles {
    /// Checks the tiles at the right edge against the root, and each full tile against its parent. The
    /// library's `TileHashReader` leaves some full tiles unchecked, as Go's did (CVE-2026-56865).
    fn check(roots: &SavedRoots, tiles: HashMap<Tile, Vec<u8>>) -> Result<Self, MirrorError> {
        let size = roots.size;
        let edge_tiles = Self { size, tiles };
        let is_right = |(tile, hashes): (&Tile, &Vec<u8>)| {
            hashes.len() == tile.width() as usize * HASH_BYTES
                && (tile.width() < FULL_WIDTH
                    || edge_tiles.hash_from_parent(tile) == Some(&Tile::subtree_hash(hashes).0[..]))
        };
        if edge_tiles.tiles.iter().all(is_right) && edge_tiles.root(size)? == roots.tree {
            Ok(edge_tiles)
        } else {
            Err(MirrorError::WrongTiles)
        }
    }

    /// Computes the root at `size`, which must be the old or the current size.
    fn root(&self, size: u64) -> Result<[u8; HASH_BYTES], MirrorError> {
        let root = tlog_tiles::tree_hash(size, self);
        root.map(|root| root.0).map_err(|_| MirrorError::WrongTiles)
    }

    fn hash_from_parent(&self, tile: &Tile) -> Option<&[u8]> {
        hash_of(tile, self.tiles.get(&tile.parent(1, self.size)?)?)
    }
}

impl HashReader for EdgeTiles {
    fn read_hashes(&self, indexes: &[u64]) -> Result<Vec<Hash>, tlog_tiles::Error> {
        let read = |&index: &u64| {
            let tile = Tile::from_index(TILE_HEIGHT, index).parent(0, self.size);
            let entry = tile.and_then(|tile| self.tiles.get_key_value(&tile));
            let (tile, hashes) = entry.ok_or(tlog_tiles::Error::IndexesNotInTree)?;
            tile.hash_at_index(hashes, index)
        };
        indexes.iter().map(read).collect()
    }
}

impl SignedNote {
    /// Parses a note. The caller checks its signatures where that is needed.
    fn parse(note: Vec<u8>) -> Result<Self, MirrorError> {
        let note = String::from_utf8(note).map_err(|_| CheckpointError::Malformed)?;
        let checkpoint = Checkpoint::read_unverified(&note)?;
        Ok(Self { note, checkpoint })
    }

    fn size(&self) -> u64 {
        self.checkpoint.roots.size
    }
}

/// Checks that the mirrored log is a prefix of the current one.
fn check_continuation(
    before: Option<SignedNote>,
    now: &SignedNote,
    edge_tiles: &EdgeTiles,
) -> Result<(), MirrorError> {
    let Some(before) = before else {
        return Ok(());
    };
    let is_continued = continuation_fault(&now.checkpoint, &before.checkpoint).is_none()
        && edge_tiles.root(before.size())? == before.checkpoint.roots.tree;
    if is_continued {
        Ok(())
    } else {
        Err(MirrorError::NotContinued {
            mirrored: before.note,
            offered: now.note.clone(),
        })
    }
}

/// Finds a full tile's hash among the hashes of its parent tile.
fn hash_of<'h>(tile: &Tile, parent_hashes: &'h [u8]) -> Option<&'h [u8]> {
    let from = (tile.level_index() % TILE_HASHES) as usize * HASH_BYTES;
    parent_hashes.get(from..from + HASH_BYTES)
}

/// Returns the number of full tiles at a level.
fn full_tiles(size: u64, level: u8) -> u64 {
    (size >> (level * TILE_HEIGHT)) / TILE_HASHES
}

/// Selects the tiles needed to compute two roots: those at the right edge of the tree for `size`, and those
/// in which the tree ended at `old_size`, with their ancestors.
fn edge_tiles(old_size: u64, size: u64) -> impl Iterator<Item = Tile> {
    let tile_containing = move |record: u64, level: u8| {
        let number = full_tiles(record, level);
        let hashes = (size >> (level * TILE_HEIGHT)).saturating_sub(number * TILE_HASHES);
        let width = hashes.min(TILE_HASHES) as u32;
        (width > 0).then(|| Tile::new(TILE_HEIGHT, level, number, width, false))
    };
    (0..LEVELS).flat_map(move |level| {
        let ended_within = old_size.trailing_zeros() < u32::from((level + 1) * TILE_HEIGHT);
        let now = tile_containing(size, level);
        let then = tile_containing(old_size, level).filter(|tile| ended_within && Some(*tile) != now);
        now.into_iter().chain(then)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CheckpointKey, log_name, parse_tile_path};
    use conclave_cluster::audit::leaf_hash;
    use conclave_seal::Keyring;
    use std::{cell::RefCell, path::Path};
    use tempfile::TempDir;

    /// A mock of the log that a cluster serves.
    struct Log {
        keyring: Keyring,
        leaves: Vec<[u8; HASH_BYTES]>,
        /// The first entry that is not pruned.
        first: u64,
        asked: RefCell<Vec<String>>,
    }

    impl Log {
        fn new(size: usize) -> Self {
            let mut log = Self {
                keyring: Keyring::generate(),
                leaves: Vec::new(),
                first: 0,
                asked: RefCell::default(),
            };
            log.grow(size, "record");
            log
        }

        fn grow(&mut self, size: usize, records: &str) {
            let new = self.leaves.len()..size;
            self.leaves
                .extend(new.map(|number| leaf_hash(format!("{records} {number}").as_bytes())));
        }

        fn note(&self) -> String {
            let roots = SavedRoots {
                time_ms: 1,
                size: self.leaves.len() as u64,
                first: self.first,
                gone_until_ms: 0,
                tree: root(&self.leaves),
                places: [0; HASH_BYTES],
            };
            let checkpoint = Checkpoint::new(&crate::Log::first(&self.keyring), 1, roots);
            checkpoint.note(&[self.key().sign(&checkpoint)])
        }

        fn key(&self) -> CheckpointKey {
            CheckpointKey::of_log(&self.keyring, &log_name(&self.keyring))
        }

        fn verifier_key(&self) -> String {
            self.key().verifier_key()
        }

        async fn serve(&self, path: String) -> Result<Vec<u8>, MirrorError> {
            self.asked.borrow_mut().push(path.clone());
            if path == CHECKPOINT {
                return Ok(self.note().into_bytes());
            }
            let tile = parse_tile_path(&path).expect("a path of a tile");
            let span = 1 << (tile.level() * TILE_HEIGHT);
            let from = tile.level_index() as usize * FULL_WIDTH as usize * span;
            let leaves = &self.leaves[from..from + tile.width() as usize * span];
            Ok(leaves.chunks(span).flat_map(root).collect())
        }

        async fn mirror(&self, folder: &Path) -> Result<MirrorUpdate, MirrorError> {
            let mirror = Mirror::new(folder.to_owned());
            let keys = [self.verifier_key()];
            mirror.update(&keys, async |path| self.serve(path).await).await
        }

        /// Asserts that the directory alone proves each leaf and every past root.
        #[track_caller]
        fn check(&self, folder: &Path) {
            let (size, keys) = (self.leaves.len(), [self.verifier_key()]);
            let mirror = Mirror::new(folder.to_owned());
            for size in [1, size / 3 + 1, size / 2 + 1, size] {
                let mirror_root = mirror.root(size as u64, &keys).expect("a root");
                assert_eq!(mirror_root, root(&self.leaves[..size]), "{size}");
            }
            let tiles = (0..size).step_by(FULL_WIDTH as usize).flat_map(|first| {
                let (number, width) = (first as u64 / TILE_HASHES, FULL_WIDTH.min((size - first) as u32));
                let tile = Tile::new(TILE_HEIGHT, 0, number, width, false);
                fs::read(folder.join(tile_path(&tile))).expect("a tile")
            });
            assert!(tiles.eq(self.leaves.iter().flatten().copied()));
        }
    }

    /// The definition in RFC 9162, section 2.1.1.
    fn root(leaves: &[[u8; HASH_BYTES]]) -> [u8; HASH_BYTES] {
        match leaves {
            [leaf] => *leaf,
            _ => {
                let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
                tlog_tiles::node_hash(Hash(root(left)), Hash(root(right))).0
            }
        }
    }

    fn temp_directory() -> TempDir {
        tempfile::tempdir().expect("a temporary folder")
    }

    #[tokio::test]
    async fn the_mirror_grows_with_the_log() {
        let (mut log, folder) = (Log::new(1), temp_directory());
        for size in [1, 2, 256, 257, 300, 768, 65_536, 66_000] {
            log.grow(size, "record");
            let mirrored = log.mirror(folder.path()).await.expect("it grows");
            assert_eq!(mirrored.size, size as u64);
            log.check(folder.path());
        }
    }

    #[tokio::test]
    async fn only_new_tiles_are_fetched() {
        let (mut log, folder) = (Log::new(700), temp_directory());
        log.mirror(folder.path()).await.expect("it is made");
        log.grow(701, "record");
        log.asked.take();
        let mirrored = log.mirror(folder.path()).await.expect("it grows");
        assert_eq!(mirrored.new_tiles, 1);
        let requests = log.asked.take();
        assert_eq!(requests, [CHECKPOINT, "tile/0/002.p/189", "tile/1/000.p/2"]);
        // Of the pruned entries, only the tile in which the mirrored log ended is fetched. It proves the
        // continuation.
        log.grow(3_000, "record");
        log.first = 2_000;
        log.mirror(folder.path()).await.expect("it grows");
        let mut leaves = log.asked.take();
        leaves.retain(|path| path.starts_with("tile/0/"));
        leaves.sort();
        let expected = ["002", "007", "008", "009", "010", "011.p/184"].map(|tile| format!("tile/0/{tile}"));
        assert_eq!(leaves, expected);
    }

    #[tokio::test]
    async fn a_wrong_tile_is_detected_and_an_interrupted_run_resumes() {
        let (mut log, folder) = (Log::new(300), temp_directory());
        log.mirror(folder.path()).await.expect("it is made");
        let before = fs::read(folder.path().join(CHECKPOINT)).expect("a checkpoint");
        log.grow(1_500, "record");
        let mut failed = 0;
        for cut_off in [false, true] {
            for tile in 1.. {
                log.asked.take();
                let spoiled = async |path: String| -> Result<Vec<u8>, MirrorError> {
                    let mut response = log.serve(path).await?;
                    let is_it = log.asked.borrow().len() == tile + 1;
                    if is_it && cut_off {
                        return Err(io::Error::from(ErrorKind::TimedOut).into());
                    }
                    response[0] ^= u8::from(is_it);
                    Ok(response)
                };
                let mirror = Mirror::new(folder.path().to_owned());
                if mirror.update(&[log.verifier_key()], spoiled).await.is_ok() {
                    break;
                }
                failed += 1;
                let now = fs::read(folder.path().join(CHECKPOINT)).expect("a checkpoint");
                assert!(now == before, "it is replaced last");
            }
            log.check(folder.path());
            // Simulate a power cut.
            fs::write(folder.path().join(CHECKPOINT), &before).expect("it is written");
            fs::write(folder.path().join("tile/0/003"), "part").expect("it is written");
        }
        assert!(failed > 6, "{failed}");
        log.mirror(folder.path()).await.expect("it is finished");
        log.check(folder.path());

        fs::write(folder.path().join("tile/0/005.p/220"), [0; 220 * HASH_BYTES]).expect("it is written");
        let root = Mirror::new(folder.path().to_owned()).root(1_499, &[log.verifier_key()]);
        assert!(matches!(root, Err(MirrorError::WrongTiles)), "{root:?}");
    }

    #[tokio::test]
    async fn a_fork_is_rejected_with_both_checkpoints() {
        let (mut log, folder) = (Log::new(600), temp_directory());
        log.mirror(folder.path()).await.expect("it is made");
        let mirrored = log.note();
        log.leaves.truncate(599);
        let shorter = log.note();
        let refused = log.mirror(folder.path()).await.expect_err("it is shorter");
        assert!(refused.to_string().contains(&mirrored) && refused.to_string().contains(&shorter));
        log.grow(2_000, "another record");
        let refused = log.mirror(folder.path()).await.expect_err("it is another past");
        assert!(refused.to_string().contains(&mirrored) && refused.to_string().contains(&log.note()));
        let refused = Log::new(700).mirror(folder.path()).await;
        assert!(matches!(refused, Err(MirrorError::NotContinued { .. })));
        log.leaves.truncate(599);
        log.grow(600, "record");
        log.check(folder.path());
    }

    /// The server returns a forged tile once, with the hashes that the mirror already has.
    #[tokio::test]
    async fn a_fork_is_not_hidden_by_a_forged_tile() {
        let (mut log, folder) = (Log::new(200), temp_directory());
        log.mirror(folder.path()).await.expect("it is made");
        let mirrored = std::mem::take(&mut log.leaves);
        log.grow(350, "another record");
        let forged = async |path: String| -> Result<Vec<u8>, MirrorError> {
            let mut response = log.serve(path.clone()).await?;
            let request_count = log
                .asked
                .borrow()
                .iter()
                .filter(|request| **request == path)
                .count();
            if path == "tile/0/000" && request_count == 1 {
                response[..200 * HASH_BYTES].copy_from_slice(mirrored.as_flattened());
            }
            Ok(response)
        };
        let mirror = Mirror::new(folder.path().to_owned());
        let refused = mirror.update(&[log.verifier_key()], forged).await;
        assert!(matches!(refused, Err(MirrorError::WrongTiles)), "{refused:?}");
    }

    #[tokio::test]
    async fn concurrent_updates_are_rejected() {
        let (log, folder) = (Log::new(1), temp_directory());
        let _running = Mirror::new(folder.path().to_owned()).lock().expect("it is free");
        let refused = log.mirror(folder.path()).await;
        assert!(matches!(refused, Err(MirrorError::Busy)));
    }
}
