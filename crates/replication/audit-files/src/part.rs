//! Parts, of which both formats consist: bytes, followed by a CRC-32C of the part's offset (8 bytes) and those
//! bytes. So a part is valid only at its own position. A file's title is a part too.

use crate::AuditFile;
use std::io::{self, Write};

pub(crate) const CHECKSUM_BYTES: usize = 4;

#[cfg(test)]
thread_local! {
    /// Lets the fuzzer reach the code behind the checksums.
    pub(crate) static IGNORES_CHECKSUMS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Writes consecutive parts.
pub(crate) struct PartWriter<'w> {
    out: &'w mut dyn Write,
    offset: u64,
}

impl<'w> PartWriter<'w> {
    /// Starts a file with its title.
    pub(crate) fn new(out: &'w mut dyn Write, title: &[u8]) -> io::Result<Self> {
        let mut writer = Self { out, offset: 0 };
        writer.write(title)?;
        Ok(writer)
    }

    /// The offset of the next part.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)?;
        self.out.write_all(&checksum(self.offset, bytes))?;
        self.offset += stored_bytes(bytes.len());
        Ok(())
    }
}

/// The size of a part with its checksum.
pub(crate) const fn stored_bytes(length: usize) -> u64 {
    length as u64 + CHECKSUM_BYTES as u64
}

/// Reads and verifies the part at `offset`, which has `length` bytes without its checksum.
pub(crate) fn read(file: &AuditFile, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let end = offset.checked_add(stored_bytes(length));
    if end.is_none_or(|end| end > file.record().size_bytes) {
        return Err(file.corruption_error(&format!("the part at byte {offset} exceeds the file")));
    }
    let mut bytes = vec![0; length + CHECKSUM_BYTES];
    file.read_exact_at(&mut bytes, offset)?;
    verify(file, offset, &bytes)?;
    bytes.truncate(length);
    Ok(bytes)
}

/// Checks the title, and returns the last part and its offset. The first read checks the file's size, which
/// bounds what later ones allocate.
pub(crate) fn read_footer(file: &AuditFile, title: &[u8], length: usize) -> io::Result<(Vec<u8>, u64)> {
    if read(file, 0, title.len())? != title {
        return Err(file.corruption_error("its title is not that of a known format"));
    }
    let offset = file.record().size_bytes.saturating_sub(stored_bytes(length));
    Ok((read(file, offset, length)?, offset))
}

/// Verifies a part that was read from `offset`, and returns it without its checksum.
pub(crate) fn verify<'p>(file: &AuditFile, offset: u64, part: &'p [u8]) -> io::Result<&'p [u8]> {
    match part.split_last_chunk::<CHECKSUM_BYTES>() {
        #[cfg(test)]
        Some((bytes, _)) if IGNORES_CHECKSUMS.get() => Ok(bytes),
        Some((bytes, stored_checksum)) if *stored_checksum == checksum(offset, bytes) => Ok(bytes),
        _ => Err(file.corruption_error(&format!("the part at byte {offset} does not match its checksum"))),
    }
}

fn checksum(offset: u64, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(crc32c::crc32c(&offset.to_be_bytes()), bytes).to_be_bytes()
}

/// Takes integers from the front of a part of fixed size.
pub(crate) struct Fields<'p>(pub(crate) &'p [u8]);

impl Fields<'_> {
    pub(crate) fn u8(&mut self) -> u8 {
        u8::from_be_bytes(self.take())
    }

    pub(crate) fn u32(&mut self) -> u32 {
        u32::from_be_bytes(self.take())
    }

    pub(crate) fn u64(&mut self) -> u64 {
        u64::from_be_bytes(self.take())
    }

    fn take<const BYTES: usize>(&mut self) -> [u8; BYTES] {
        let (field, rest) = (self.0.split_first_chunk()).expect("the part's size is that of its fields");
        self.0 = rest;
        *field
    }
}
