//! Searches data directories for plaintext, in the encodings in which it could leak.

use crate::{TestCluster, node_files};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE},
};
use rocksdb::{DB, IteratorMode, Options};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

/// Stops the cluster and copies all data directories. The first node is killed, and the others stop cleanly.
pub async fn stop_and_copy_disks(cluster: &mut TestCluster, scratch: &Path) -> Vec<PathBuf> {
    cluster.kill(0).await;
    for node in 1..cluster.len() {
        cluster.stop(node).await;
    }
    let copy = |node: usize| {
        let copied = scratch.join(format!("copy-{node}"));
        node_files::copy(&cluster.node(node).data_dir, &copied);
        copied
    };
    (0..cluster.len()).map(copy).collect()
}

/// A search for marker strings in many encodings.
pub struct MarkerSearch {
    needles: Vec<Needle>,
    /// Needle indexes by their first two bytes.
    by_start: BTreeMap<[u8; 2], Vec<usize>>,
    starts: Vec<bool>,
}

/// A marker in one encoding.
pub struct Needle {
    pub what: String,
    pub bytes: Vec<u8>,
}

#[derive(Default)]
pub struct SearchResult {
    /// The markers found, by location.
    pub marks: BTreeMap<String, BTreeSet<String>>,
    pub files: usize,
    pub bytes: u64,
}

impl MarkerSearch {
    pub fn for_markers(marks: &[&str]) -> Self {
        let needles: Vec<Needle> = marks.iter().flat_map(|mark| encodings_of(mark)).collect();
        let mut by_start: BTreeMap<[u8; 2], Vec<usize>> = BTreeMap::new();
        let mut starts = vec![false; 1 << 16];
        for (position, needle) in needles.iter().enumerate() {
            let start = [needle.bytes[0], needle.bytes[1]];
            starts[usize::from(u16::from_be_bytes(start))] = true;
            by_start.entry(start).or_default().push(position);
        }
        Self {
            needles,
            by_start,
            starts,
        }
    }

    pub fn search_bytes(&self, bytes: &[u8]) -> BTreeSet<String> {
        let mut marks = BTreeSet::new();
        for (position, pair) in bytes.windows(2).enumerate() {
            let start = [pair[0], pair[1]];
            if self.starts[usize::from(u16::from_be_bytes(start))] {
                for &needle in &self.by_start[&start] {
                    if bytes[position..].starts_with(&self.needles[needle].bytes) {
                        marks.insert(self.needles[needle].what.clone());
                    }
                }
            }
        }
        marks
    }

    /// Searches the name and content of every file below a directory, and every row of every RocksDB database
    /// in it.
    pub fn search_directory(&self, folder: &Path) -> SearchResult {
        let mut search_result = SearchResult::default();
        let note = |search_result: &mut SearchResult, place: String, marks: BTreeSet<String>| {
            if !marks.is_empty() {
                search_result.marks.entry(place).or_default().extend(marks);
            }
        };
        for path in files(folder) {
            let bytes = fs::read(&path).expect("a file");
            search_result.files += 1;
            search_result.bytes += bytes.len() as u64;
            let relative = path.strip_prefix(folder).expect("the file is in the directory");
            let name = relative.to_string_lossy();
            note(
                &mut search_result,
                format!("name of {name}"),
                self.search_bytes(name.as_bytes()),
            );
            note(
                &mut search_result,
                format!("file {name}"),
                self.search_bytes(&bytes),
            );
        }
        for database in databases(folder) {
            let (options, families) = (Options::default(), column_families(&database));
            let open = DB::open_cf_for_read_only(&options, &database, &families, false).expect("a database");
            for family in &families {
                let handle = open.cf_handle(family).expect("a column family");
                for record in open.iterator_cf(handle, IteratorMode::Start) {
                    let (key, value) = record.expect("a record");
                    for part in [key, value] {
                        let place = format!("record of {} in {family}", database.display());
                        note(&mut search_result, place, self.search_bytes(&part));
                    }
                }
            }
        }
        search_result
    }
}

pub fn encodings_of(mark: &str) -> Vec<Needle> {
    let mut needles = Vec::new();
    let mut add = |how: &str, bytes: Vec<u8>| {
        needles.push(Needle {
            what: format!("{mark} {how}"),
            bytes,
        });
    };
    add("in clear", mark.as_bytes().to_vec());
    add(
        "in UTF-16LE",
        mark.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    );
    add(
        "in UTF-16BE",
        mark.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    );
    if let Ok(address) = mark.parse::<Ipv4Addr>() {
        // Four bytes alone occur by chance, so include the prefix that each codec writes.
        let bytes = address.octets();
        let number = u32::from_be_bytes(bytes).to_le_bytes();
        for (how, before, bytes) in [
            ("as serde writes an address", vec![0], bytes),
            ("with its length", vec![4], bytes),
            ("as bincode writes a number", vec![0xfc], number),
            ("mapped to IPv6", vec![0xff, 0xff], bytes),
        ] {
            add(how, [before, bytes.to_vec()].concat());
        }
    }
    let digits = mark.replace('-', "");
    if let (32, Ok(number)) = (digits.len(), u128::from_str_radix(&digits, 16)) {
        add("as a number", number.to_be_bytes().to_vec());
        add("as a number, turned", number.to_le_bytes().to_vec());
        add("without hyphens", digits.into_bytes());
    }
    let hex: String = mark.bytes().map(|byte| format!("{byte:02x}")).collect();
    add("in hex", hex.clone().into_bytes());
    add("in upper-case hex", hex.to_uppercase().into_bytes());
    // In a longer text, a marker can start at any of three offsets in a base64 group. Drop the characters
    // that depend on its neighbours.
    for before in 0..3 {
        for (how, engine) in [("base64", &STANDARD), ("URL-safe base64", &URL_SAFE)] {
            let text = [vec![0; before], mark.as_bytes().to_vec()].concat();
            let whole = (text.len() - text.len() % 3) / 3 * 4;
            let first = [0, 2, 3][before];
            let encoded = engine.encode(&text).into_bytes();
            add(&format!("in {how} at {before}"), encoded[first..whole].to_vec());
        }
    }
    needles
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).expect("a directory") {
        let entry = entry.expect("an entry");
        if entry.file_type().expect("a type").is_dir() {
            all.extend(files(&entry.path()));
        } else {
            all.push(entry.path());
        }
    }
    all
}

pub fn databases(folder: &Path) -> Vec<PathBuf> {
    files(folder)
        .into_iter()
        .filter(|path| path.file_name().is_some_and(|name| name == "CURRENT"))
        // The Raft log has a CURRENT file too, but is not a RocksDB database.
        .filter(|path| fs::read(path).is_ok_and(|text| text.starts_with(b"MANIFEST")))
        .map(|path| path.parent().expect("a file has a parent directory").to_owned())
        .collect()
}

fn column_families(database: &Path) -> Vec<String> {
    DB::list_cf(&Options::default(), database).expect("column families")
}

/// Plants the needles in a database, spread over its column families, alternately in a key and in a value.
pub fn plant(database: &Path, needles: &[Needle]) {
    let families = column_families(database);
    let open = DB::open_cf(&Options::default(), database, &families).expect("a database");
    for (position, needle) in needles.iter().enumerate() {
        let family = &families[position % families.len()];
        let handle = open.cf_handle(family).expect("a column family");
        let record = [&b"planted"[..], &needle.bytes, b"here"].concat();
        let (key, value) = if position % 2 == 0 {
            (record, Vec::new())
        } else {
            (format!("planted {position}").into_bytes(), record)
        };
        open.put_cf(handle, key, value).expect("a planted record");
    }
}
