//! Key revocation lists, with every kind of entry that `ssh-keygen -k` writes.
//!
//! OpenSSH verifies no signature of a KRL, so ours have none. Their comment names their mount and counts their entries, which
//! detects another mount's list and a truncated one. `conclave ssh krl` reads the comment too.
//!
//! What is read here is published later, and sshd rejects every login if it cannot parse its KRL. So reading is strict.

use super::{
    Result, SshPublicKey, invalid,
    wire::{Reader, Writer},
};
use conclave_key_algorithms::HashAlgorithm;
use std::collections::BTreeMap;

/// The magic number and the version of the format.
const MAGIC: &[u8] = b"SSHKRL\n\0\0\0\0\x01";
const CERTIFICATES_SECTION: u8 = 1;
const SERIAL_LIST: u8 = 0x20;
const SERIAL_RANGE: u8 = 0x21;
const SERIAL_BITMAP: u8 = 0x22;
const KEY_IDS: u8 = 0x23;
const RESERVED: &str = "";
const COMMENT_START: &str = "Conclave mount ";
/// The limits of an imported list.
const SECTIONS_MAX: usize = 1_024;
const ENTRIES_MAX: usize = 1 << 20;
const ENTRY_BYTES_MAX: usize = 4_096;

pub(crate) struct Krl {
    /// It increases with each list.
    pub(crate) version: u64,
    pub(crate) generated_s: u64,
    pub(crate) comment: String,
    /// The entries for each CA. `None` has the keys, and the entries that apply to every CA.
    pub(crate) sections: Vec<(Option<SshPublicKey>, Vec<Entry>)>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Entry {
    /// The first and the last serial number of a range.
    Serials(u64, u64),
    KeyId(Vec<u8>),
    /// A key, its certificates, and those that it has signed.
    Key(KeyForm, Vec<u8>),
}

/// How an entry names a key. The numbers are the types of their sections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum KeyForm {
    Blob = 2,
    Sha1 = 3,
    /// OpenSSH before 7.9 cannot read it, so it only comes from imported lists.
    Sha256 = 5,
}

impl KeyForm {
    pub(crate) const ALL: [Self; 3] = [Self::Blob, Self::Sha1, Self::Sha256];
}

impl Entry {
    /// The entries that would each revoke this key.
    pub(crate) fn all_for_key(blob: &[u8]) -> [Self; 3] {
        [
            Self::Key(KeyForm::Blob, blob.to_vec()),
            Self::Key(KeyForm::Sha1, HashAlgorithm::Sha1.digest(blob)),
            Self::Key(KeyForm::Sha256, HashAlgorithm::Sha256.digest(blob)),
        ]
    }

    /// Whether sshd can read it.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Serials(first, last) => (1..=*last).contains(first),
            Self::KeyId(key_id) => key_id.len() <= ENTRY_BYTES_MAX && !key_id.contains(&0),
            Self::Key(KeyForm::Blob, blob) => blob.len() <= ENTRY_BYTES_MAX,
            Self::Key(KeyForm::Sha1, digest) => digest.len() == 20,
            Self::Key(KeyForm::Sha256, digest) => digest.len() == 32,
        }
    }
}

impl Krl {
    /// Merges the entries that overlap, and marks the list as that of the mount with this tag.
    pub(crate) fn for_mount(mut self, mount_tag: &str) -> Self {
        for (_, entries) in &mut self.sections {
            entries.sort_unstable();
            entries.dedup_by(|next, previous| match (next, previous) {
                (Entry::Serials(first, last), Entry::Serials(_, end)) if *first <= *end => {
                    *end = u64::max(*end, *last);
                    true
                }
                (next, previous) => next == previous,
            });
        }
        self.comment = self.comment_for(mount_tag);
        self
    }

    /// Whether this mount published the list. Another mount's list and a changed one are errors.
    pub(crate) fn is_from(&self, mount_tag: &str) -> Result<bool> {
        match self.comment.strip_prefix(COMMENT_START) {
            None => Ok(false),
            Some(_) if self.comment == self.comment_for(mount_tag) => Ok(true),
            Some(rest) if rest.starts_with(mount_tag) => Err(invalid(
                "the KRL was truncated or changed after this mount published it",
            )),
            Some(_) => Err(invalid("this mount did not publish that KRL")),
        }
    }

    pub(crate) fn is_from_any_mount(&self) -> bool {
        self.comment.starts_with(COMMENT_START)
    }

    pub(crate) fn has_key(&self, key: &SshPublicKey) -> bool {
        let forms = Entry::all_for_key(key.blob());
        let mut sections = self
            .sections
            .iter()
            .filter(|(issuer_key, _)| issuer_key.is_none());
        sections.any(|(_, entries)| forms.iter().any(|form| entries.contains(form)))
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.sections.iter().map(|(_, entries)| entries.len()).sum()
    }

    fn comment_for(&self, mount_tag: &str) -> String {
        format!("{COMMENT_START}{mount_tag}: {} revoked", self.entry_count())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let (mut bytes, flags) = (MAGIC.to_vec(), 0);
        bytes.put_u64(self.version);
        bytes.put_u64(self.generated_s);
        bytes.put_u64(flags);
        bytes.put_string(RESERVED);
        bytes.put_string(&self.comment);
        let mut keys: BTreeMap<KeyForm, Vec<u8>> = BTreeMap::new();
        for (issuer_key, entries) in &self.sections {
            let [mut serials, mut key_ids, mut parts]: [Vec<u8>; 3] = Default::default();
            for entry in entries {
                match entry {
                    Entry::Serials(first, last) if first == last => serials.put_u64(*first),
                    Entry::Serials(first, last) => {
                        let range = [first.to_be_bytes(), last.to_be_bytes()];
                        put_section(&mut parts, SERIAL_RANGE, range.as_flattened());
                    }
                    Entry::KeyId(key_id) => key_ids.put_string(key_id),
                    Entry::Key(form, key) => keys.entry(*form).or_default().put_string(key),
                }
            }
            put_section(&mut parts, SERIAL_LIST, &serials);
            put_section(&mut parts, KEY_IDS, &key_ids);
            if !parts.is_empty() {
                let mut section = Vec::new();
                section.put_string(issuer_key.as_ref().map(SshPublicKey::blob).unwrap_or_default());
                section.put_string(RESERVED);
                section.extend(parts);
                put_section(&mut bytes, CERTIFICATES_SECTION, &section);
            }
        }
        for (form, section) in keys {
            put_section(&mut bytes, form as u8, &section);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        let bytes = bytes
            .strip_prefix(MAGIC)
            .ok_or_else(|| invalid("it is not a KRL"))?;
        Self::read(Reader::new(bytes))
            .unwrap_or_else(|| Err(invalid("the KRL is truncated, malformed or too large")))
    }

    /// `None`: it is malformed.
    fn read(mut reader: Reader<'_>) -> Option<Result<Self>> {
        let (version, generated_s, _flags) = (reader.u64()?, reader.u64()?, reader.u64()?);
        reader.skip_strings(1)?;
        let mut krl = Self {
            version,
            generated_s,
            comment: String::from_utf8_lossy(reader.string()?).into_owned(),
            sections: Vec::new(),
        };
        while let Some([kind]) = reader.array::<1>() {
            let (mut section, mut issuer_key, mut entries) =
                (Reader::new(reader.string()?), None, Vec::new());
            let capacity = ENTRIES_MAX - krl.entry_count();
            let mut add =
                |entry: Entry| (entry.is_valid() && entries.len() < capacity).then(|| entries.push(entry));
            if kind == CERTIFICATES_SECTION {
                let (blob, _reserved) = (section.string()?, section.string()?);
                issuer_key = SshPublicKey::from_blob(blob)
                    .ok()
                    .filter(SshPublicKey::can_be_in_krl);
                if issuer_key.is_none() && !blob.is_empty() {
                    return Some(Err(invalid(
                        "it has entries for a CA whose key is DSA, too short or of an unknown type, which would make current releases of sshd reject every login",
                    )));
                }
                while let Some([kind]) = section.array::<1>() {
                    read_certificates(kind, Reader::new(section.string()?), &mut add)?;
                }
            } else {
                let form = KeyForm::ALL.into_iter().find(|form| *form as u8 == kind)?;
                while !section.rest.is_empty() {
                    add(Entry::Key(form, section.string()?.to_vec()))?;
                }
            }
            if krl.sections.len() == SECTIONS_MAX {
                return None;
            }
            krl.sections.push((issuer_key, entries));
        }
        Some(Ok(krl))
    }
}

fn put_section(bytes: &mut Vec<u8>, kind: u8, content: &[u8]) {
    if !content.is_empty() {
        bytes.push(kind);
        bytes.put_string(content);
    }
}

/// Reads one part of a CA's section.
fn read_certificates(kind: u8, mut part: Reader<'_>, add: &mut dyn FnMut(Entry) -> Option<()>) -> Option<()> {
    let single = |serial| Entry::Serials(serial, serial);
    while !part.rest.is_empty() {
        match kind {
            SERIAL_LIST => add(single(part.u64()?))?,
            SERIAL_RANGE => add(Entry::Serials(part.u64()?, part.u64()?))?,
            KEY_IDS => add(Entry::KeyId(part.string()?.to_vec()))?,
            SERIAL_BITMAP => {
                let (offset, bitmap) = (part.u64()?, part.mpint()?);
                let is_set = |bit: &usize| bitmap[bitmap.len() - 1 - bit / 8] & (1 << (bit % 8)) != 0;
                for bit in (0..8 * bitmap.len()).filter(is_set) {
                    add(single(offset.checked_add(bit as u64)?))?;
                }
            }
            _ => return None,
        }
    }
    Some(())
}
