//! Files in the [age format](https://c2sp.org/age) whose data key is wrapped by a transit key.
//!
//! ```text
//! age-encryption.org/v1
//! -> conclave-transit vault:v1:CIPHERTEXT transit/keys/orders
//!
//! -> X25519 ...
//! ```
//!
//! The data key is an age identity that is used for one file. The second line has its transit ciphertext, and the path of the
//! transit key as a hint for people. `age` ignores that line, so it decrypts the file with the unwrapped identity.
//!
//! The client's fallback file is an ordinary age file instead, for a key that the user keeps.
//!
//! No function is generic, so the code that touches every byte is compiled here, with full optimization.
//!
//! May depend on no other crate of the workspace.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

use age::{DecryptError, Decryptor, EncryptError, Encryptor, Recipient, secrecy::ExposeSecret, x25519};
use age_core::format::{FileKey, Stanza};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::{
    collections::HashSet,
    io::{self, Cursor, ErrorKind, Read, Write},
    iter,
};
use zeroize::Zeroizing;

const FIRST_LINE: &[u8] = b"age-encryption.org/v1\n";
const STANZA_TAG: &str = "conclave-transit";
/// The start of a header's last line.
const MAC_LINE: &[u8] = b"\n--- ";
/// `age` reads a header of any size into memory.
const HEADER_BYTES_MAX: u64 = 64 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// A stanza's arguments are visible ASCII.
const ARGUMENT_ENCODE_SET: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The key of one file.
pub struct DataKey(x25519::Identity);

/// A data key, encrypted by a transit key.
#[derive(Clone)]
pub struct WrappedKey {
    pub ciphertext: String,
    /// The transit key's path. It is untrusted input, so it is used only in messages.
    pub key_path: String,
}

/// A file of which only the header has been read. Nothing in it is authenticated yet.
pub struct EncryptedFile {
    wrapped_key: WrappedKey,
    input: Box<dyn Read>,
}

/// Why a file cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum AgeFileError {
    #[error("it is not a file that `conclave transit encrypt-file` wrote")]
    OtherFormat,
    #[error("it is truncated or was changed")]
    Corrupt,
    #[error(transparent)]
    Io(io::Error),
}

impl DataKey {
    pub fn generate() -> Self {
        Self(x25519::Identity::generate())
    }

    /// Parses the result of [`Self::to_text`].
    pub fn parse(text: &[u8]) -> Result<Self, AgeFileError> {
        let identity = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        identity.map(Self).ok_or(AgeFileError::Corrupt)
    }

    /// The key as `age --identity` reads it.
    pub fn to_text(&self) -> Zeroizing<Vec<u8>> {
        self.0.to_string().expose_secret().as_bytes().to_vec().into()
    }

    /// Encrypts all of `input`, and returns its length in bytes.
    pub fn encrypt(
        &self,
        wrapped_key: &WrappedKey,
        input: &mut dyn Read,
        output: &mut dyn Write,
    ) -> Result<u64, AgeFileError> {
        let recipient = TransitRecipient(self, wrapped_key);
        let encryptor = Encryptor::with_recipients(iter::once(&recipient as &dyn Recipient));
        let encryptor = encryptor.map_err(|error| AgeFileError::Io(io::Error::other(error.to_string())))?;
        // `age` garbles an error that occurs while it writes the header.
        let mut writer = encryptor.wrap_output(io::BufWriter::new(output))?;
        let length_bytes = copy(input, &mut writer)?;
        writer.finish()?.flush()?;
        Ok(length_bytes)
    }

    /// Returns an ordinary age file, which has no wrapped key.
    pub fn encrypt_bytes(&self, content: &[u8]) -> Result<Vec<u8>, AgeFileError> {
        let file = age::encrypt(&self.0.to_public(), content);
        file.map_err(|error| AgeFileError::Io(io::Error::other(error.to_string())))
    }

    /// Returns the content of such a file.
    pub fn decrypt_bytes(&self, file: &[u8]) -> Result<Zeroizing<Vec<u8>>, AgeFileError> {
        let mut reader = Decryptor::new_buffered(file)?.decrypt(iter::once(&self.0 as &dyn age::Identity))?;
        // The content is shorter than the file, so the buffer never reallocates and leaves a copy behind.
        let mut content = Zeroizing::new(Vec::with_capacity(file.len()));
        copy(&mut reader, &mut *content)?;
        Ok(content)
    }
}

impl EncryptedFile {
    pub fn open(mut input: Box<dyn Read>) -> Result<Self, AgeFileError> {
        let mut start = Vec::new();
        input.by_ref().take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
        let stanzas = start.strip_prefix(FIRST_LINE).ok_or(AgeFileError::OtherFormat)?;
        if !stanzas.windows(MAC_LINE.len()).any(|window| window == MAC_LINE) {
            return Err(AgeFileError::Corrupt);
        }
        let line = stanzas.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let words: Vec<&str> = str::from_utf8(line).unwrap_or_default().split(' ').collect();
        let ["->", STANZA_TAG, ciphertext, key_path] = words[..] else {
            return Err(AgeFileError::OtherFormat);
        };
        Ok(Self {
            wrapped_key: WrappedKey {
                ciphertext: ciphertext.to_owned(),
                key_path: key_path.to_owned(),
            },
            input: Box::new(Cursor::new(start).chain(input)),
        })
    }

    pub fn wrapped_key(&self) -> &WrappedKey {
        &self.wrapped_key
    }

    /// Authenticates the header, and returns the content. The reader authenticates each chunk before it returns any of it, and
    /// fails at the first that is changed or missing.
    pub fn decrypt(self, key: &DataKey) -> Result<Box<dyn Read>, AgeFileError> {
        let decryptor = Decryptor::new_buffered(io::BufReader::new(self.input))?;
        let reader = decryptor.decrypt(iter::once(&key.0 as &dyn age::Identity))?;
        Ok(Box::new(reader))
    }
}

/// Copies all of `input` through a buffer that is wiped, and returns its length in bytes.
pub fn copy(input: &mut dyn Read, output: &mut dyn Write) -> Result<u64, AgeFileError> {
    let (mut buffer, mut total_bytes) = (Zeroizing::new(vec![0; BUFFER_BYTES]), 0);
    loop {
        let length = match input.read(&mut buffer) {
            Ok(0) => return Ok(total_bytes),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            length => length?,
        };
        output.write_all(&buffer[..length])?;
        total_bytes += length as u64;
    }
}

/// Writes the transit stanza, and then the data key's own.
struct TransitRecipient<'a>(&'a DataKey, &'a WrappedKey);

impl Recipient for TransitRecipient<'_> {
    fn wrap_file_key(&self, file_key: &FileKey) -> Result<(Vec<Stanza>, HashSet<String>), EncryptError> {
        let Self(data_key, wrapped_key) = self;
        let (mut stanzas, labels) = data_key.0.to_public().wrap_file_key(file_key)?;
        let arguments = [&wrapped_key.ciphertext, &wrapped_key.key_path];
        let arguments = arguments.map(|text| utf8_percent_encode(text, ARGUMENT_ENCODE_SET).to_string());
        let stanza = Stanza {
            tag: STANZA_TAG.to_owned(),
            args: arguments.into(),
            body: Vec::new(),
        };
        stanzas.insert(0, stanza);
        Ok((stanzas, labels))
    }
}

impl From<io::Error> for AgeFileError {
    /// `age` reports a changed or missing chunk with these kinds, which the operating system does not use.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => Self::Corrupt,
            _ => Self::Io(error),
        }
    }
}

impl From<DecryptError> for AgeFileError {
    fn from(error: DecryptError) -> Self {
        match error {
            DecryptError::Io(error) => error.into(),
            _ => Self::Corrupt,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encrypt(key: &DataKey, mut content: &[u8]) -> Vec<u8> {
        let wrapped_key = WrappedKey {
            ciphertext: "vault:v1:a+/=".to_owned(),
            key_path: "eu team/keys/\u{fc}\n".to_owned(),
        };
        let mut file = Vec::new();
        key.encrypt(&wrapped_key, &mut content, &mut file).unwrap();
        file
    }

    fn decrypt(key: &DataKey, file: Vec<u8>) -> Result<Vec<u8>, AgeFileError> {
        let mut reader = EncryptedFile::open(Box::new(Cursor::new(file)))?.decrypt(key)?;
        let mut content = Vec::new();
        copy(&mut reader, &mut content).map(|_| content)
    }

    #[test]
    fn only_a_complete_file_decrypts() {
        let key = DataKey::parse(&DataKey::generate().to_text()).unwrap();
        for length in [0, 1, BUFFER_BYTES, 2 * BUFFER_BYTES + 1] {
            let content = vec![7; length];
            let file = encrypt(&key, &content);
            assert_eq!(decrypt(&key, file.clone()).unwrap(), content);
            // Without the last chunk, or a part of it.
            for missing_bytes in [1, 16, 17] {
                let truncated = file[..file.len() - missing_bytes].to_vec();
                assert!(matches!(decrypt(&key, truncated), Err(AgeFileError::Corrupt)));
            }
            let extended = [&file[..], b"\n"].concat();
            assert!(matches!(decrypt(&key, extended), Err(AgeFileError::Corrupt)));
            assert!(decrypt(&DataKey::generate(), file).is_err());
        }
    }

    #[test]
    fn a_failed_write_keeps_its_error() {
        let wrapped_key = WrappedKey {
            ciphertext: "c".to_owned(),
            key_path: "k".to_owned(),
        };
        let mut full_output: &mut [u8] = &mut [];
        let result = DataKey::generate().encrypt(&wrapped_key, &mut io::empty(), &mut full_output);
        assert!(matches!(result, Err(AgeFileError::Io(error)) if error.kind() == ErrorKind::WriteZero));
    }

    #[test]
    fn every_byte_is_authenticated() {
        let key = DataKey::generate();
        let file = encrypt(&key, b"content");
        for position in 0..file.len() {
            let mut changed = file.clone();
            changed[position] ^= 1;
            assert!(decrypt(&key, changed).is_err(), "{position}");
        }
    }

    #[test]
    fn the_header_has_the_wrapped_key_and_a_limit() {
        let file = Cursor::new(encrypt(&DataKey::generate(), b""));
        let WrappedKey { ciphertext, key_path } = EncryptedFile::open(Box::new(file)).unwrap().wrapped_key;
        assert_eq!(
            (&*ciphertext, &*key_path),
            ("vault:v1:a+/=", "eu%20team/keys/%C3%BC%0A")
        );
        let endless = Box::new(FIRST_LINE.chain(io::repeat(b'a')));
        assert!(matches!(EncryptedFile::open(endless), Err(AgeFileError::Corrupt)));
    }
}
