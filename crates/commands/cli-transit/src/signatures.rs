//! `conclave transit sign`, `verify` and `hmac`.
//!
//! A small input is sent whole, which works for every key type and needs no permission to read the key. A large one is hashed
//! on this host. For ECDSA and RSA, both give a signature of the input itself.

use crate::{
    data::{
        Derivation, INPUT_BYTES_MAX, encode, input_error, open, print_field, read_start, read_value,
        version_of,
    },
    target::{Body, Key, KeyArgs},
};
use clap::{ArgGroup, Args, ValueEnum, value_parser};
use conclave_cli_admin::text::{is_standard_input, read_text};
use conclave_cli_connection::vault::VaultResponse;
use conclave_cli_io::{CliError, input::ValueSource, output::Format};
use conclave_client::ClientError;
use conclave_vault_client::Phrase;
use ring::digest;
use serde::{Deserialize, Serialize};
use std::{
    io,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// Sign a file, and print the signature
///
/// A file above 1 MiB is hashed on this host, which Ed25519 keys do not allow. A token needs `update` on sign/KEY.
#[derive(Args, Debug)]
pub(crate) struct Sign {
    /// Use this version of the key. Default: the newest
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    key_version: Option<u32>,
    #[command(flatten)]
    message: MessageArgs,
    #[command(flatten)]
    key: KeyArgs,
}

/// Verify a file's signature or HMAC. Exits with 5 if it is not valid
///
/// Give the options that were used to sign. A token needs `update` on verify/KEY.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("proof").required(true))]
pub(crate) struct Verify {
    /// The file with the output of `sign`
    #[arg(long, value_name = "FILE", group = "proof")]
    signature: Option<PathBuf>,
    /// The file with the output of `hmac`
    #[arg(long, value_name = "FILE", group = "proof", conflicts_with_all = ["pkcs1v15", "jws", "derive", "derive_file"])]
    hmac: Option<PathBuf>,
    #[command(flatten)]
    message: MessageArgs,
    #[command(flatten)]
    key: KeyArgs,
}

/// Print the HMAC of a value of up to 1 MiB
///
/// It works with a key of any type. A token needs `update` on hmac/KEY.
#[derive(Args, Debug)]
pub(crate) struct Hmac {
    #[command(flatten)]
    source: ValueSource,
    /// The hash function. Default: sha2-256
    #[arg(long, value_name = "NAME")]
    hash: Option<Hash>,
    /// Use this version of the key. Default: the newest
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    key_version: Option<u32>,
    #[command(flatten)]
    key: KeyArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct MessageArgs {
    /// The signed file ("-" is standard input)
    #[arg(long, value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// The hash function. Default: sha2-256
    #[arg(long, value_name = "NAME")]
    hash: Option<Hash>,
    /// For an RSA key: PKCS #1 v1.5 instead of PSS
    #[arg(long)]
    pkcs1v15: bool,
    /// Encode the signature as a JSON Web Signature has it
    #[arg(long)]
    jws: bool,
    #[command(flatten)]
    derivation: Derivation,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Hash {
    #[value(name = "sha2-256")]
    Sha256,
    #[value(name = "sha2-384")]
    Sha384,
    #[value(name = "sha2-512")]
    Sha512,
}

/// What is sent of a signed file.
struct Message {
    /// The content or its digest, as base64.
    input: Zeroizing<String>,
    is_hashed: bool,
}

const HMAC_ADVICE: &str = "use the HMAC of its checksum";

impl Sign {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let message = self.message.read()?;
        let body = self.message.body(&message)?.with("key_version", self.key_version);
        let sign = async |key: &Key<'_>| message.send(key, "sign", &body).await;
        print_field(&self.key.run(format, sign).await?, "signature", format)
    }
}

impl Verify {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        #[derive(Deserialize, Serialize)]
        struct Verdict {
            valid: bool,
        }
        let (field, noun, path) = match (&self.signature, &self.hmac) {
            (Some(path), _) => ("signature", "signature", path),
            (None, path) => ("hmac", "HMAC", path.as_ref().expect("clap requires one of them")),
        };
        let (proof, message) = (self.read_proof(noun, path)?, self.message.read()?);
        if message.is_hashed && self.hmac.is_some() {
            return Err(input_error(
                &self.message.file,
                &format!("it has more than 1 MiB; {HMAC_ADVICE}"),
            ));
        }
        let body = self.message.body(&message)?.with(field, proof);
        let verify = async |key: &Key<'_>| message.send(key, "verify", &body).await?.data::<Verdict>();
        let verdict = self.key.run(format, verify).await?;
        if !verdict.valid {
            format.print(&verdict, String::new)?;
            return Err(CliError::Invalid(format!(
                "the {noun} does not match; check that --hash and the other options are those that it was created with"
            )));
        }
        format.print(&verdict, || format!("The {noun} is valid."))
    }

    fn read_proof(&self, noun: &str, path: &Path) -> Result<String, CliError> {
        if is_standard_input(path) && is_standard_input(&self.message.file) {
            return Err(CliError::Usage(format!(
                "the {noun} and the signed file cannot both come from standard input"
            )));
        }
        let text = read_text(path)?;
        match version_of(text.trim()) {
            Some(_) => Ok(text.trim().to_owned()),
            None => Err(input_error(
                path,
                &format!("it has no {noun}, which starts like vault:v1:"),
            )),
        }
    }
}

impl Hmac {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let value = read_value(&self.source, HMAC_ADVICE, format)?;
        let body = Body::default().with("algorithm", self.hash.map(Hash::name));
        let body = body
            .with("key_version", self.key_version)
            .with_secret("input", &value);
        let response = self
            .key
            .run(format, async |key| key.compute("hmac", &body).await)
            .await?;
        print_field(&response, "hmac", format)
    }
}

impl MessageArgs {
    fn read(&self) -> Result<Message, CliError> {
        let mut input = open(&self.file)?;
        let buffer = read_start(&mut input, &self.file)?;
        if buffer.len() <= INPUT_BYTES_MAX {
            return Ok(Message {
                input: encode(&buffer),
                is_hashed: false,
            });
        }
        let mut hasher = Hasher(digest::Context::new(
            self.hash.unwrap_or(Hash::Sha256).algorithm(),
        ));
        hasher.0.update(&buffer);
        io::copy(&mut input, &mut hasher).map_err(|error| input_error(&self.file, &error))?;
        Ok(Message {
            input: encode(hasher.0.finish().as_ref()),
            is_hashed: true,
        })
    }

    fn body<'a>(&self, message: &'a Message) -> Result<Body<'a>, CliError> {
        let body: Body<'a> = self.derivation.body()?;
        Ok(body
            .with("hash_algorithm", self.hash.map(Hash::name))
            .with("signature_algorithm", self.pkcs1v15.then_some("pkcs1v15"))
            .with("marshaling_algorithm", self.jws.then_some("jws"))
            .with_flag("prehashed", message.is_hashed)
            .with_secret("input", &message.input))
    }
}

impl Message {
    /// Sends the request. The node rejects a digest for an Ed25519 key, in words that name no option of the CLI.
    async fn send(&self, key: &Key<'_>, operation: &str, body: &Body<'_>) -> Result<VaultResponse, CliError> {
        match key.compute(operation, body).await {
            Err(CliError::Client(ClientError::Invalid(reason)))
                if self.is_hashed && Phrase::PrehashedEd25519.is_in(&reason) =>
            {
                Err(CliError::Invalid(format!(
                    "{key} is an Ed25519 key, which signs at most 1 MiB; sign a file of checksums, or use an ECDSA or RSA key"
                )))
            }
            response => response,
        }
    }
}

impl Hash {
    fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "sha2-256",
            Self::Sha384 => "sha2-384",
            Self::Sha512 => "sha2-512",
        }
    }

    fn algorithm(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        }
    }
}

/// Hashes what is written to it.
struct Hasher(digest::Context);

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
