//! Writes PEM files. Private keys are created readable only by their owner.

use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_files::durable;
use std::{io, path::Path};

/// Writes a private key with mode 0600. An existing file is never overwritten.
pub fn write_private_key(path: &Path, pem: &str) -> io::Result<()> {
    write_private_file(path, pem.as_bytes())
}

/// Writes a file with mode 0600. An existing file is never overwritten.
pub fn write_private_file(path: &Path, content: &[u8]) -> io::Result<()> {
    write(path, content, 0o600)
}

/// Writes a certificate with mode 0644. An existing file is never overwritten.
pub fn write_certificate(path: &Path, pem: &str) -> io::Result<()> {
    write(path, pem.as_bytes(), 0o644)
}

/// Converts a certificate from DER to PEM (RFC 7468).
pub fn certificate_pem(der: &[u8]) -> String {
    const PEM_LINE_LENGTH: usize = 64;
    let base64_text = BASE64_STANDARD.encode(der);
    let mut pem = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in base64_text.as_bytes().chunks(PEM_LINE_LENGTH) {
        pem.extend(line.iter().map(|byte| char::from(*byte)));
        pem.push('\n');
    }
    pem.push_str("-----END CERTIFICATE-----\n");
    pem
}

fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    durable::create_new(path, content, mode)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}
