//! Validates that data is a sequence of PEM blocks. It retains nothing, because the data may contain private
//! keys.

use base64::{Engine, engine::general_purpose::STANDARD};
use zeroize::Zeroizing;

/// Why data is not PEM. Line numbers start at 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum PemError {
    #[error("the data must be PEM, but is not text")]
    NotText,
    #[error("the data must be PEM, but contains no block (-----BEGIN ...-----)")]
    NoBlock,
    #[error("the PEM block that begins at line {line} has no end (-----END ...-----)")]
    NoEnd { line: usize },
    #[error("the PEM block that begins at line {line} ends with a different label")]
    OtherEnd { line: usize },
    #[error("the PEM block that begins at line {line} is not valid base64")]
    NotBase64 { line: usize },
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Accepts blocks of any kind, with explanatory text between them as `openssl` writes it.
pub(super) fn check(data: &[u8]) -> Result<(), PemError> {
    let text = std::str::from_utf8(data).map_err(|_| PemError::NotText)?;
    let mut lines = text.lines().enumerate();
    let mut blocks = 0;
    // Buffers for one block, allocated once because there may be many blocks.
    let mut base64 = Zeroizing::new(String::with_capacity(text.len()));
    let mut bytes = Zeroizing::new(vec![0; text.len()]);
    while let Some((index, line)) = lines.next() {
        let Some(label) = label(line, BEGIN) else {
            continue;
        };
        let line = index + 1;
        base64.clear();
        let end = loop {
            let (_, inner) = lines.next().ok_or(PemError::NoEnd { line })?;
            if inner.starts_with(BEGIN) {
                return Err(PemError::NoEnd { line });
            }
            if inner.starts_with(DASHES) {
                break self::label(inner, END);
            }
            // Skip the headers of an encrypted key, such as `DEK-Info: AES-128-CBC,...`.
            if inner.contains(':') && base64.is_empty() {
                continue;
            }
            base64.extend(inner.split_ascii_whitespace());
        };
        if end != Some(label) {
            return Err(PemError::OtherEnd { line });
        }
        let decode_result = STANDARD.decode_slice(base64.as_bytes(), bytes.as_mut_slice());
        if decode_result.is_err() || base64.is_empty() {
            return Err(PemError::NotBase64 { line });
        }
        blocks += 1;
    }
    if blocks == 0 {
        Err(PemError::NoBlock)
    } else {
        Ok(())
    }
}

fn label<'a>(line: &'a str, kind: &str) -> Option<&'a str> {
    line.trim_end().strip_prefix(kind)?.strip_suffix(DASHES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nAAECAwQF\nBgcICQ==\n-----END CERTIFICATE-----\n";

    #[test]
    fn blocks_of_any_kind_follow_one_another() {
        let key = BLOCK.replace("CERTIFICATE", "EC PRIVATE KEY");
        let windows = BLOCK.replace('\n', "\r\n");
        let encrypted = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAEC\n-----END RSA PRIVATE KEY-----";
        for text in [
            BLOCK.to_owned(),
            format!("{BLOCK}{key}"),
            format!("{BLOCK}\n\n{key}\n"),
            format!("subject=CN = a\n{BLOCK}issuer=CN = b\n{key}"),
            windows,
            BLOCK.trim_end().to_owned(),
            encrypted.to_owned(),
        ] {
            assert_eq!(check(text.as_bytes()), Ok(()), "{text}");
        }
    }

    #[test]
    fn truncated_or_mismatched_blocks_are_rejected() {
        let second = format!("{BLOCK}-----BEGIN X-----\nAAEC\n");
        for (text, wrong) in [
            ("", PemError::NoBlock),
            ("AAECAwQF", PemError::NoBlock),
            ("-----BEGIN X-----\nAAEC\n", PemError::NoEnd { line: 1 }),
            (&second, PemError::NoEnd { line: 5 }),
            (
                "-----BEGIN X-----\nAAEC\n-----BEGIN X-----\nAAEC\n-----END X-----",
                PemError::NoEnd { line: 1 },
            ),
            (
                "-----BEGIN X-----\nAAEC\n-----END Y-----",
                PemError::OtherEnd { line: 1 },
            ),
            (
                "-----BEGIN X-----\n?\n-----END X-----",
                PemError::NotBase64 { line: 1 },
            ),
            (
                "-----BEGIN X-----\n-----END X-----",
                PemError::NotBase64 { line: 1 },
            ),
        ] {
            assert_eq!(check(text.as_bytes()), Err(wrong), "{text}");
        }
        assert_eq!(check(b"\xff"), Err(PemError::NotText));
    }
}
