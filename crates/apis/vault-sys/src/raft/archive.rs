//! Wraps a backup in the snapshot format that Vault's clients verify: a gzipped tar archive with the state,
//! its metadata and their checksums. Clients consider it complete once they have seen the last file,
//! `SHA256SUMS.sealed`.
//!
//! A tar header needs the file's length, but a backup's length is known only at its end. So each part is a
//! separate file with the same name, and clients read them as one. They expect the state to be
//! length-delimited Protocol Buffers entries, so each part is the value of one entry. `conclave restore`
//! joins the parts again. A backup is ciphertext, which does not compress, so gzip only stores it.

use bytes::Bytes;
use conclave_cluster::backup;
use conclave_raft::state_machine::LogPosition;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::{
    io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// An iterator that converts the parts of a backup to the parts of an archive.
pub(super) struct Archive<I> {
    /// `None` after the end or an error.
    parts: Option<I>,
    /// The backup's last log position, once its header was read.
    position: Option<LogPosition>,
    state: Sha256,
    state_bytes: usize,
    now: Duration,
}

const STATE_FILE: &str = "state.bin";
const META_FILE: &str = "meta.json";

impl<I> Archive<I> {
    pub(super) fn new(parts: I) -> Self {
        Self {
            parts: Some(parts),
            position: None,
            state: Sha256::new(),
            state_bytes: 0,
            now: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        }
    }

    fn pack(&mut self, part: &[u8]) -> Bytes {
        if self.position.is_none() {
            self.position = backup::parse_header(part).map(|header| header.position);
        }
        let entry = encode_state_entry(part);
        self.state.update(&entry);
        self.state_bytes += entry.len();
        gzip_member(&self.file(STATE_FILE, &entry)).into()
    }

    fn finish(&mut self) -> Bytes {
        let LogPosition { term, index } = self.position.take().unwrap_or_default();
        let metadata = json!({
            "Version": 1,
            "ID": format!("{term}-{index}-{}", self.now.as_millis()),
            "Index": index,
            "Term": term,
            "Size": self.state_bytes,
        })
        .to_string();
        let state = self.state.finalize_reset();
        let sums = [(META_FILE, Sha256::digest(&metadata)), (STATE_FILE, state)]
            .map(|(name, sum)| format!("{sum:x}  {name}\n"))
            .concat();
        let mut end = self.file(META_FILE, metadata.as_bytes());
        for name in ["SHA256SUMS", "SHA256SUMS.sealed"] {
            end.extend(self.file(name, sums.as_bytes()));
        }
        end.extend([0; 2 * BLOCK_BYTES]);
        gzip_member(&end).into()
    }

    fn file(&self, name: &str, content: &[u8]) -> Vec<u8> {
        tar_entry(name, content, self.now.as_secs())
    }
}

impl<I: Iterator<Item = io::Result<Bytes>>> Iterator for Archive<I> {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        let part = self.parts.as_mut()?.next();
        Some(match part {
            Some(Ok(part)) => Ok(self.pack(&part)),
            None => {
                self.parts = None;
                Ok(self.finish())
            }
            Some(Err(error)) => {
                // Stop here, because the trailer would make the archive look complete.
                self.parts = None;
                Err(error)
            }
        })
    }
}

/// Encodes a state entry with this value and no key: the message length, the field tag, the value's length
/// and the value.
fn encode_state_entry(value: &[u8]) -> Vec<u8> {
    const VALUE: u8 = (2 << 3) | 2;
    let mut field = vec![VALUE];
    write_varint(value.len(), &mut field);
    let mut entry = Vec::with_capacity(value.len() + 16);
    write_varint(field.len() + value.len(), &mut entry);
    entry.extend(field);
    entry.extend(value);
    entry
}

/// Writes a Protocol Buffers varint.
fn write_varint(mut length: usize, to: &mut Vec<u8>) {
    while length >= 0x80 {
        to.push(length as u8 | 0x80);
        length >>= 7;
    }
    to.push(length as u8);
}

/// The block size of tar.
const BLOCK_BYTES: usize = 512;

/// Encodes a file in the ustar format: its header, its content and padding to a whole block.
fn tar_entry(name: &str, content: &[u8], modified_s: u64) -> Vec<u8> {
    let mut header = [0; BLOCK_BYTES];
    let mut set =
        |offset: usize, field: &str| header[offset..offset + field.len()].copy_from_slice(field.as_bytes());
    set(0, name);
    // The mode, then the user and group IDs.
    set(100, "0000600\0");
    set(108, "0000000\0");
    set(116, "0000000\0");
    set(124, &format!("{:011o}\0", content.len()));
    set(136, &format!("{modified_s:011o}\0"));
    // The checksum is computed with spaces in its own field.
    set(148, "        ");
    set(156, "0");
    set(257, "ustar\x0000");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    let mut file = [&header[..], content].concat();
    file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
    file
}

/// Encodes bytes as an uncompressed gzip member. gzip concatenates consecutive members.
fn gzip_member(bytes: &[u8]) -> Vec<u8> {
    const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    let mut output = Vec::with_capacity(bytes.len() + bytes.len() / 4_096 + 64);
    output.extend(HEADER);
    let mut blocks = bytes.chunks(usize::from(u16::MAX)).peekable();
    while let Some(block) = blocks.next() {
        let length = u16::try_from(block.len()).expect("chunks have at most u16::MAX bytes");
        output.push(u8::from(blocks.peek().is_none()));
        output.extend(length.to_le_bytes());
        output.extend((!length).to_le_bytes());
        output.extend(block);
    }
    output.extend(crc32fast::hash(bytes).to_le_bytes());
    // The format stores the length modulo 2^32.
    output.extend((bytes.len() as u32).to_le_bytes());
    output
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, process::Command};

    fn archive(parts: Vec<io::Result<Bytes>>) -> Vec<u8> {
        let packed = Archive::new(parts.into_iter()).map_while(Result::ok);
        packed.flat_map(|part| part.to_vec()).collect()
    }

    /// The length is not a multiple of the tar block size, and exceeds one stored gzip block.
    fn part(byte: u8) -> io::Result<Bytes> {
        Ok(vec![byte; 200_001].into())
    }

    #[test]
    fn tar_joins_the_parts_and_the_checksum_matches() {
        let folder = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let run = Command::new("sh")
                .args(["-ec", script])
                .current_dir(folder.path())
                .output()
                .unwrap();
            assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
            run.stdout
        };
        fs::write(folder.path().join("a"), archive(vec![part(1), part(2)])).unwrap();
        let framed = |byte| [&[0xc5, 0x9a, 0x0c, 0x12, 0xc1, 0x9a, 0x0c][..], &[byte; 200_001]].concat();
        assert_eq!(run("tar -xzOf a state.bin"), [framed(1), framed(2)].concat());
        run("tar -xzOf a state.bin >state && tar -xzf a && mv state state.bin && sha256sum -c SHA256SUMS");
        let about: serde_json::Value = serde_json::from_slice(&run("cat meta.json")).unwrap();
        assert_eq!(about["Size"], 400_016);
    }

    #[test]
    fn an_interrupted_archive_has_no_checksums() {
        let has_sums = |archive: Vec<u8>| archive.windows(10).any(|bytes| bytes == b"SHA256SUMS");
        let broken = || Err(io::Error::other("injected failure"));
        assert!(has_sums(archive(vec![part(1)])));
        assert!(!has_sums(archive(vec![part(1), broken()])));
        let mut broken = Archive::new(vec![part(1), broken()].into_iter());
        assert_eq!(broken.by_ref().filter(Result::is_ok).count(), 1);
        assert!(broken.next().is_none());
    }
}
