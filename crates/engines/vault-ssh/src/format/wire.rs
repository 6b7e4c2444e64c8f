//! The data types of RFC 4251, section 5.

/// Appends values to a message.
pub(super) trait Writer {
    fn put_u32(&mut self, number: u32);
    fn put_u64(&mut self, number: u64);
    fn put_string(&mut self, bytes: impl AsRef<[u8]>);
    /// Writes an unsigned big-endian integer.
    fn put_mpint(&mut self, integer: &[u8]);
}

impl Writer for Vec<u8> {
    fn put_u32(&mut self, number: u32) {
        self.extend(number.to_be_bytes());
    }

    fn put_u64(&mut self, number: u64) {
        self.extend(number.to_be_bytes());
    }

    fn put_string(&mut self, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        self.put_u32(u32::try_from(bytes.len()).expect("every field has a limit"));
        self.extend_from_slice(bytes);
    }

    fn put_mpint(&mut self, integer: &[u8]) {
        let digits = without_leading_zeros(integer);
        let needs_sign = digits.first().is_some_and(|byte| *byte >= 0x80);
        self.put_string([&[0][..usize::from(needs_sign)], digits].concat());
    }
}

/// Reads values from a message. Each method returns `None` if the message is malformed.
pub(super) struct Reader<'a> {
    /// What has not been read.
    pub(super) rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    pub(super) fn array<const LENGTH: usize>(&mut self) -> Option<[u8; LENGTH]> {
        let (bytes, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(super) fn string(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.u32()?).ok()?;
        let (bytes, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(bytes)
    }

    pub(super) fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.string()?).ok()
    }

    /// An unsigned integer, without leading zeros.
    pub(super) fn mpint(&mut self) -> Option<&'a [u8]> {
        self.string().map(without_leading_zeros)
    }

    pub(super) fn skip_strings(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.string().map(drop))
    }
}

fn without_leading_zeros(integer: &[u8]) -> &[u8] {
    &integer[integer.iter().take_while(|byte| **byte == 0).count()..]
}
