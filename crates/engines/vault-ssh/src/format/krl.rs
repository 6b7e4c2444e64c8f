//! Key revocation lists. Ours have one section for each CA, with one list of serial numbers.
//!
//! OpenSSH verifies no signature of a KRL, so ours have none. Their comment names their mount and counts their entries, which
//! detects another mount's list and a truncated one. `conclave ssh krl` reads the comment too.

use super::{
    Result, SshPublicKey,
    certificate::Serial,
    invalid,
    wire::{Reader, Writer},
};
use std::num::NonZeroU64;

/// The magic number and the version of the format.
const MAGIC: &[u8] = b"SSHKRL\n\0\0\0\0\x01";
const CERTIFICATES_SECTION: u8 = 1;
const SERIAL_LIST: u8 = 0x20;
const RESERVED: &str = "";
/// The maximum number of CAs in an imported list.
const SECTIONS_MAX: usize = 1_024;

pub(crate) struct Krl {
    /// It increases with each list.
    pub(crate) version: u64,
    pub(crate) generated_s: u64,
    /// The revoked certificates of each CA.
    pub(crate) sections: Vec<(SshPublicKey, Vec<Serial>)>,
}

impl Krl {
    /// `mount_tag` identifies the mount.
    pub(crate) fn encode(&self, mount_tag: &str) -> Vec<u8> {
        let (mut bytes, flags) = (MAGIC.to_vec(), 0);
        bytes.put_u64(self.version);
        bytes.put_u64(self.generated_s);
        bytes.put_u64(flags);
        bytes.put_string(RESERVED);
        bytes.put_string(self.comment(mount_tag));
        for (issuer_key, serials) in &self.sections {
            let numbers = serials.iter().flat_map(|serial| serial.0.get().to_be_bytes());
            let mut section = Vec::new();
            section.put_string(issuer_key.blob());
            section.put_string(RESERVED);
            section.push(SERIAL_LIST);
            section.put_string(numbers.collect::<Vec<u8>>());
            bytes.push(CERTIFICATES_SECTION);
            bytes.put_string(section);
        }
        bytes
    }

    /// Parses a list that this mount has published.
    pub(crate) fn decode(bytes: &[u8], mount_tag: &str) -> Result<Self> {
        let changed = || invalid("the KRL was truncated or changed after this mount published it");
        let bytes = bytes.strip_prefix(MAGIC);
        let mut reader = Reader::new(bytes.ok_or_else(|| invalid("it is not a KRL"))?);
        let (mut krl, comment) = Self::read_header(&mut reader).ok_or_else(changed)?;
        if !comment.starts_with(&comment_prefix(mount_tag)) {
            return Err(invalid("this mount did not publish that KRL"));
        }
        while !reader.rest.is_empty() && krl.sections.len() < SECTIONS_MAX {
            krl.sections.push(read_section(&mut reader).ok_or_else(changed)?);
        }
        let is_complete = reader.rest.is_empty() && comment == krl.comment(mount_tag);
        is_complete.then_some(krl).ok_or_else(changed)
    }

    fn read_header<'a>(reader: &mut Reader<'a>) -> Option<(Self, &'a str)> {
        let (version, generated_s, _flags) = (reader.u64()?, reader.u64()?, reader.u64()?);
        reader.skip_strings(1)?;
        let krl = Self {
            version,
            generated_s,
            sections: Vec::new(),
        };
        Some((krl, reader.text()?))
    }

    fn comment(&self, mount_tag: &str) -> String {
        let count: usize = self.sections.iter().map(|(_, serials)| serials.len()).sum();
        format!("{} {count} revoked", comment_prefix(mount_tag))
    }
}

fn comment_prefix(mount_tag: &str) -> String {
    format!("Conclave mount {mount_tag}:")
}

fn read_section(reader: &mut Reader<'_>) -> Option<(SshPublicKey, Vec<Serial>)> {
    reader
        .array::<1>()
        .filter(|kind| *kind == [CERTIFICATES_SECTION])?;
    let mut section = Reader::new(reader.string()?);
    let issuer_key = SshPublicKey::from_blob(section.string()?).ok();
    // The key will be in later lists, and sshd rejects every login if it cannot parse one.
    let issuer_key = issuer_key.filter(SshPublicKey::can_be_issuer)?;
    section.skip_strings(1)?;
    section.array::<1>().filter(|kind| *kind == [SERIAL_LIST])?;
    let (mut numbers, mut serials) = (Reader::new(section.string()?), Vec::new());
    while !numbers.rest.is_empty() {
        serials.push(Serial(NonZeroU64::new(numbers.u64()?)?));
    }
    section.rest.is_empty().then_some((issuer_key, serials))
}
