//! The routes for random bytes and hashes, which `sys/tools` and secrets engines share. Neither is stored or audited.

use crate::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    routes::{Field, Kind, RouteOptions, RouteSpec, field},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_types::random::random_bytes;
use conclave_vault_policy::field_types::decode_base64;
use serde::Serialize;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use sha3::{Sha3_224, Sha3_256, Sha3_384, Sha3_512};
use std::fmt::Write;
use zeroize::Zeroizing;

const FORMAT: Field = field("format", Kind::Text, "The output encoding: `hex` or `base64`.");

/// The route for paths that end in `random` or `random/{*wanted}`.
pub fn random_route() -> RouteSpec {
    const BYTES: Field = field(
        "bytes",
        Kind::Integer,
        "The number of bytes, unless the path gives it. Default: 32.",
    );
    const DRBG: Field = field(
        "drbg",
        Kind::Text,
        "The bytes always come from the operating system's generator.",
    )
    .informational();
    RouteSpec::new("Generates random bytes. The path may give the source and the count: `platform/32`.")
        .write(Action::Info, random)
        .fields(&[BYTES, FORMAT, DRBG])
        .with_options(RouteOptions::UNAUDITED)
}

/// The route for paths that end in `hash` or `hash/{*algorithm}`.
pub fn hash_route() -> RouteSpec {
    const INPUT: Field = field("input", Kind::Base64, "The data to hash, in base64.");
    const ALGORITHM: Field = field(
        "algorithm",
        Kind::Text,
        "`sha2-` or `sha3-`, then 224, 256, 384 or 512, unless the path gives it. Default: `sha2-256`.",
    );
    RouteSpec::new("Hashes data. The path may give the algorithm.")
        .write(Action::Info, hash)
        .fields(&[INPUT, ALGORITHM, FORMAT])
        .with_options(RouteOptions::UNAUDITED)
}

/// The default number of random bytes.
const BYTES: i64 = 32;
/// The maximum number of random bytes.
const BYTES_MAX: usize = 128 * 1024;

async fn random(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct RandomResponse<'a> {
        random_bytes: &'a str,
    }
    let fields = Fields::read(&body)?;
    let format = Format::parse(&fields, Format::Base64)?;
    let (source, path_count) = parse_random_path(path_after_tool(&call, "random"))?;
    let bytes = match path_count {
        Some(count) => count,
        None => fields.integer("bytes")?.unwrap_or(BYTES),
    };
    let bytes = match usize::try_from(bytes) {
        Err(_) | Ok(0) => return Err(invalid("'bytes' cannot be less than 1")),
        Ok(bytes) if bytes > BYTES_MAX => {
            return Err(invalid(format!("'bytes' should be less than {BYTES_MAX}")));
        }
        Ok(bytes) => bytes,
    };
    let encoded_bytes = format.encode(&generate_bytes(bytes));
    let warnings = match source {
        Source::Platform => Vec::new(),
        Source::Seal => {
            let warning = "no seal/entropy augmentation available, using platform entropy source";
            vec![warning.to_owned()]
        }
    };
    let view = RandomResponse {
        random_bytes: &encoded_bytes,
    };
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

/// The requested entropy source. The bytes always come from the operating system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Source {
    Platform,
    /// The seal provides no entropy, so this gets a warning.
    Seal,
}

impl Source {
    fn from_name(name: &str) -> Option<Self> {
        match name {
            "platform" | "all" => Some(Self::Platform),
            "seal" => Some(Self::Seal),
            _ => None,
        }
    }
}

/// Parses the source and the optional byte count in a path.
fn parse_random_path(path: &str) -> Result<(Source, Option<i64>), VaultError> {
    let count = |text: &str| {
        let count = text.parse::<i64>().map(Some);
        count.map_err(|_| invalid("error parsing url-set byte count: it must be a whole number"))
    };
    match path.split_once('/') {
        Some((source, bytes)) => {
            let unknown = || {
                let reason = format!(
                    "unsupported entropy source {source:?}; must be \"platform\" or \"seal\", or \"all\""
                );
                invalid(reason)
            };
            Ok((Source::from_name(source).ok_or_else(unknown)?, count(bytes)?))
        }
        None if path.is_empty() => Ok((Source::Platform, None)),
        None => match Source::from_name(path) {
            Some(source) => Ok((source, None)),
            None => Ok((Source::Platform, count(path)?)),
        },
    }
}

fn generate_bytes(count: usize) -> Zeroizing<Vec<u8>> {
    // Reserve the full length, because a reallocation would leave a copy in freed memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(count));
    while bytes.len() < count {
        let block = Zeroizing::new(random_bytes::<256>());
        let missing = count - bytes.len();
        bytes.extend(block.iter().take(missing));
    }
    bytes
}

async fn hash(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct HashResponse<'a> {
        sum: &'a str,
    }
    let fields = Fields::read(&body)?;
    let input = fields.string("input")?.unwrap_or_default();
    let input = decode_base64(&input).ok_or_else(|| invalid("unable to decode input as base64"))?;
    let format = Format::parse(&fields, Format::Hexadecimal)?;
    let body_algorithm = fields.string("algorithm")?.filter(|name| !name.is_empty());
    let algorithm = match (path_after_tool(&call, "hash"), &body_algorithm) {
        ("", Some(name)) => name.as_str(),
        ("", None) => "sha2-256",
        (path_algorithm, _) => path_algorithm,
    };
    let sum = compute_hash(algorithm, &input)
        .ok_or_else(|| invalid(format!("unsupported algorithm {algorithm}")))?;
    let sum = format.encode(&sum);
    Ok(envelope::ok(&call.caller, &HashResponse { sum: &sum }))
}

/// Returns `None` for an unknown algorithm.
fn compute_hash(algorithm: &str, input: &[u8]) -> Option<Vec<u8>> {
    fn digest_with<D: Digest>(input: &[u8]) -> Option<Vec<u8>> {
        Some(D::digest(input).to_vec())
    }
    match algorithm {
        "sha2-224" => digest_with::<Sha224>(input),
        "sha2-256" => digest_with::<Sha256>(input),
        "sha2-384" => digest_with::<Sha384>(input),
        "sha2-512" => digest_with::<Sha512>(input),
        "sha3-224" => digest_with::<Sha3_224>(input),
        "sha3-256" => digest_with::<Sha3_256>(input),
        "sha3-384" => digest_with::<Sha3_384>(input),
        "sha3-512" => digest_with::<Sha3_512>(input),
        _ => None,
    }
}

/// The part of the path after the tool's name.
fn path_after_tool<'c>(call: &'c Call, tool: &str) -> &'c str {
    let (_, suffix) = call.address.rest().split_once(tool).unwrap_or_default();
    suffix.trim_matches('/')
}

/// The output encoding.
#[derive(Clone, Copy)]
enum Format {
    Hexadecimal,
    Base64,
}

impl Format {
    fn parse(fields: &Fields, default: Self) -> Result<Self, VaultError> {
        match fields.string("format")?.as_deref().map(String::as_str) {
            None | Some("") => Ok(default),
            Some("hex") => Ok(Self::Hexadecimal),
            Some("base64") => Ok(Self::Base64),
            Some(other) => {
                let reason = format!("unsupported encoding format {other:?}; must be \"hex\" or \"base64\"");
                Err(invalid(reason))
            }
        }
    }

    fn encode(self, bytes: &[u8]) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(2 * bytes.len() + 4));
        match self {
            Self::Hexadecimal => {
                for byte in bytes {
                    let _ = write!(text, "{byte:02x}");
                }
            }
            Self::Base64 => STANDARD.encode_string(bytes, &mut text),
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_gives_the_source_and_byte_count() {
        for (path, expected) in [
            ("", Some((Source::Platform, None))),
            ("seal", Some((Source::Seal, None))),
            ("16", Some((Source::Platform, Some(16)))),
            ("platform/16", Some((Source::Platform, Some(16)))),
            ("all/-1", Some((Source::Platform, Some(-1)))),
            ("dice", None),
            ("dice/16", None),
            ("platform/many", None),
            ("platform/16/2", None),
        ] {
            assert_eq!(parse_random_path(path).ok(), expected, "{path}");
        }
    }

    #[test]
    fn the_requested_number_of_bytes_is_generated() {
        for count in [1, 255, 256, 257, BYTES_MAX] {
            assert_eq!(generate_bytes(count).len(), count);
        }
        assert_ne!(generate_bytes(32), generate_bytes(32));
    }

    /// Computed by Python's `hashlib`.
    #[test]
    fn hashes_are_the_published_ones() {
        for (algorithm, beginning) in [
            ("sha2-224", "23097d223405d8228642a477bda2"),
            ("sha2-256", "ba7816bf8f01cfea414140de5dae"),
            ("sha2-384", "cb00753f45a35e8bb5a03d699ac6"),
            ("sha2-512", "ddaf35a193617abacc417349ae20"),
            ("sha3-224", "e642824c3f8cf24ad09234ee7d3c"),
            ("sha3-256", "3a985da74fe225b2045c172d6bd3"),
            ("sha3-384", "ec01498288516fc926459f58e2c6"),
            ("sha3-512", "b751850b1a57168a5693cd924b6b"),
        ] {
            let sum = Format::Hexadecimal.encode(&compute_hash(algorithm, b"abc").unwrap());
            assert!(sum.starts_with(beginning), "{algorithm}: {}", *sum);
        }
        assert!(compute_hash("md5", b"abc").is_none());
    }
}
