//! `conclave transit encrypt`, `decrypt`, `rewrap` and `data-key`: for values that fit a request.

use crate::{
    data::{Derivation, field, input_error, plaintext, print_field, print_json, read_value, version_of},
    target::{Body, Key, KeyArgs},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, builder::PossibleValuesParser, value_parser};
use conclave_cli_admin::text::{read_text, write_exactly};
use conclave_cli_connection::vault::VaultResponse;
use conclave_cli_io::{
    CliError,
    input::ValueSource,
    output::{Format, write_line},
};
use std::path::{Path, PathBuf};

/// Encrypt a value of up to 1 MiB, and print its ciphertext
///
/// A token needs `update` on encrypt/KEY. If it also has `create` there, a missing key is created.
#[derive(Args, Debug)]
pub(crate) struct Encrypt {
    #[command(flatten)]
    source: ValueSource,
    /// Use this version of the key. Default: the newest
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    key_version: Option<u32>,
    #[command(flatten)]
    binding: Binding,
    #[command(flatten)]
    key: KeyArgs,
}

/// Decrypt a ciphertext, and print its value byte for byte
///
/// A token needs `update` on decrypt/KEY. With --json the value is base64.
#[derive(Args, Debug)]
pub(crate) struct Decrypt {
    /// The file with the ciphertext ("-" is standard input)
    #[arg(long, value_name = "FILE", default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    binding: Binding,
    #[command(flatten)]
    key: KeyArgs,
}

/// Encrypt ciphertexts again with the key's newest version, without revealing their values
///
/// Reads one ciphertext per line, and prints the new ones in the same order, or none if one fails. A token needs `update` on
/// rewrap/KEY.
#[derive(Args, Debug)]
pub(crate) struct Rewrap {
    /// The file with the ciphertexts ("-" is standard input)
    #[arg(long, value_name = "FILE", default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    binding: Binding,
    #[command(flatten)]
    key: KeyArgs,
}

/// Generate a key for your own encryption, and print its ciphertext and its base64 on two lines
///
/// Store the ciphertext with your data; `conclave transit decrypt` returns the data key. A token needs `update` on
/// datakey/plaintext/KEY, or on datakey/wrapped/KEY for --wrapped.
#[derive(Args, Debug)]
pub(crate) struct DataKey {
    /// The data key's size
    #[arg(long, value_name = "N", value_parser = PossibleValuesParser::new(["128", "256", "512"]))]
    bits: Option<String>,
    /// Print only the ciphertext
    #[arg(long)]
    wrapped: bool,
    #[command(flatten)]
    derivation: Derivation,
    #[command(flatten)]
    key: KeyArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct Binding {
    /// Text that is authenticated but not encrypted, such as a row's ID. Decryption needs the same text
    #[arg(long, value_name = "TEXT")]
    associated_data: Option<String>,
    #[command(flatten)]
    derivation: Derivation,
}

impl Binding {
    fn body(&self) -> Result<Body<'static>, CliError> {
        let associated_data = self.associated_data.as_ref().map(|text| STANDARD.encode(text));
        Ok(self.derivation.body()?.with("associated_data", associated_data))
    }
}

impl Encrypt {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let value = read_value(&self.source, "use `conclave transit encrypt-file`", format)?;
        let body = self.binding.body()?.with("key_version", self.key_version);
        let body = body.with_secret("plaintext", &value);
        let response = self
            .key
            .run(format, async |key| encrypt(key, &body).await)
            .await?;
        print_field(&response, "ciphertext", format)
    }
}

/// Encrypts with a key. The route would create a mistyped key for an administrator, who has every capability.
pub(crate) async fn encrypt(key: &Key<'_>, body: &Body<'_>) -> Result<VaultResponse, CliError> {
    if key.session.is_temporary() {
        key.describe().await?;
    }
    key.compute("encrypt", body).await
}

impl Decrypt {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let ciphertexts = read_ciphertexts(&self.file)?;
        let [ciphertext] = &ciphertexts[..] else {
            return Err(input_error(&self.file, &"expected exactly one ciphertext"));
        };
        let body = self.binding.body()?.with("ciphertext", ciphertext.as_str());
        let response = self
            .key
            .run(format, async |key| key.compute("decrypt", &body).await)
            .await?;
        match format {
            Format::Json => print_json(&response),
            Format::Text => write_exactly(&plaintext(&response)?),
        }
    }
}

impl Rewrap {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let (ciphertexts, mut body) = (read_ciphertexts(&self.file)?, self.binding.body()?);
        let rewrap_all = async |key: &Key<'_>| {
            let mut responses = Vec::new();
            for ciphertext in ciphertexts {
                body = std::mem::take(&mut body).with("ciphertext", ciphertext);
                let report_line = |_: &CliError| {
                    format.warn(&format!(
                        "line {} failed, so nothing is printed",
                        responses.len() + 1
                    ));
                };
                let response = key.compute("rewrap", &body).await.inspect_err(report_line)?;
                responses.push(response);
            }
            Ok(responses)
        };
        let responses = self.key.run(format, rewrap_all).await?;
        let mut responses = responses.iter();
        responses.try_for_each(|response| print_field(response, "ciphertext", format))
    }
}

impl DataKey {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let bits = self.bits.as_ref().and_then(|bits| bits.parse::<u16>().ok());
        let body = self.derivation.body()?.with("bits", bits);
        let operation = if self.wrapped {
            "datakey/wrapped"
        } else {
            "datakey/plaintext"
        };
        let response = self
            .key
            .run(format, async |key| key.compute(operation, &body).await)
            .await?;
        print_field(&response, "ciphertext", format)?;
        match format {
            Format::Text if !self.wrapped => write_line(&field(&response, "plaintext")?),
            _ => Ok(()),
        }
    }
}

/// Reads one ciphertext per line. Anything else may be a plaintext, so it is neither sent nor quoted.
fn read_ciphertexts(path: &Path) -> Result<Vec<String>, CliError> {
    let text = read_text(path)?;
    let lines = text.trim_end().lines().map(str::trim).enumerate();
    let ciphertexts = lines.map(|(position, line)| match version_of(line) {
        Some(_) => Ok(line.to_owned()),
        None => {
            let reason = format!(
                "line {} is not a ciphertext, which starts like vault:v1:",
                position + 1
            );
            Err(input_error(path, &reason))
        }
    });
    ciphertexts.collect()
}
