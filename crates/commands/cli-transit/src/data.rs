//! Reads a command's input, and prints what it computed.

use crate::target::Body;
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_admin::text::{file_name, is_standard_input};
use conclave_cli_connection::vault::VaultResponse;
use conclave_cli_io::{
    CliError,
    input::ValueSource,
    output::{Format, write_line},
};
use conclave_types::object::decode_json_string;
use serde_json::value::RawValue;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// The largest input that is sent whole. As base64 it fits a node's default limit for a request.
pub(crate) const INPUT_BYTES_MAX: usize = 1 << 20;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct Derivation {
    /// For a derived key: the context that selects the subkey, such as a tenant's ID
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    derive: Option<String>,
    /// Like --derive, with the bytes of this file as the context
    #[arg(long, value_name = "FILE", conflicts_with = "derive")]
    derive_file: Option<PathBuf>,
}

impl Derivation {
    /// A body with the context, if there is one.
    pub(crate) fn body(&self) -> Result<Body<'static>, CliError> {
        let context = match (&self.derive, &self.derive_file) {
            (Some(text), _) => Some(STANDARD.encode(text)),
            (None, Some(path)) if is_standard_input(path) => {
                return Err(CliError::Usage(
                    "--derive-file cannot be standard input".to_owned(),
                ));
            }
            (None, Some(path)) => Some(STANDARD.encode(read_bytes(path)?)),
            (None, None) => None,
        };
        Ok(Body::default().with("context", context))
    }
}

/// Opens a file, or standard input.
pub(crate) fn open(path: &Path) -> Result<Box<dyn Read>, CliError> {
    if is_standard_input(path) {
        return Ok(Box::new(io::stdin()));
    }
    let file = File::open(path).map_err(|error| input_error(path, &error))?;
    Ok(Box::new(file))
}

pub(crate) fn input_error(path: &Path, error: &dyn std::fmt::Display) -> CliError {
    CliError::Invalid(format!("{}: {error}", file_name(path)))
}

/// Reads one byte more than [`INPUT_BYTES_MAX`], or all that there is.
pub(crate) fn read_start(input: &mut dyn Read, path: &Path) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let mut start = Zeroizing::new(Vec::new());
    let result = input.take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut start);
    result.map_err(|error| input_error(path, &error))?;
    Ok(start)
}

/// Reads a small file byte for byte.
pub(crate) fn read_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let bytes = read_start(&mut open(path)?, path)?;
    match bytes.len() {
        0 => Err(input_error(path, &"it is empty")),
        1..=INPUT_BYTES_MAX => Ok(bytes),
        _ => Err(input_error(path, &"it has more than 1 MiB")),
    }
}

/// Reads a secret value, and returns it as base64. `advice` says what to do with one that is too large.
pub(crate) fn read_value(
    source: &ValueSource,
    advice: &str,
    format: Format,
) -> Result<Zeroizing<String>, CliError> {
    let value = source.read()?;
    if value.len() > INPUT_BYTES_MAX {
        return Err(CliError::Invalid(format!(
            "the value has more than 1 MiB; {advice}"
        )));
    }
    if source.has_stray_newline(&value) {
        format.warn(
            "the value ends with a newline. --trim-newline removes it; --keep-newline hides this warning.",
        );
    }
    Ok(encode(&value))
}

pub(crate) fn encode(bytes: &[u8]) -> Zeroizing<String> {
    STANDARD.encode(bytes).into()
}

/// A string in a response's `data`.
pub(crate) fn field(response: &VaultResponse, name: &str) -> Result<Zeroizing<String>, CliError> {
    let data: BTreeMap<&str, &RawValue> = response.data()?;
    let text = data.get(name).and_then(|json| decode_json_string(json.get()));
    text.ok_or_else(|| CliError::Other(format!("the response has no {name}")))
}

/// The decoded `plaintext` of a response.
pub(crate) fn plaintext(response: &VaultResponse) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let bytes = STANDARD.decode(field(response, "plaintext")?.as_bytes());
    let invalid = |_| CliError::Other("the response's plaintext is not base64".to_owned());
    bytes.map(Zeroizing::new).map_err(invalid)
}

/// Prints a response's `data` as it was received, without a copy that is not wiped.
pub(crate) fn print_json(response: &VaultResponse) -> Result<(), CliError> {
    Format::Json
        .write_line(response.data::<&RawValue>()?.get())
        .map(drop)
}

/// Prints one field of a response, or with `--json` all of them.
pub(crate) fn print_field(response: &VaultResponse, name: &str, format: Format) -> Result<(), CliError> {
    match format {
        Format::Json => print_json(response),
        Format::Text => write_line(&field(response, name)?),
    }
}

/// The key version that a ciphertext, a signature or an HMAC names. `None` if the text is none of those.
pub(crate) fn version_of(text: &str) -> Option<u32> {
    text.strip_prefix("vault:v")?.split_once(':')?.0.parse().ok()
}
