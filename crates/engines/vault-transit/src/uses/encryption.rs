//! `encrypt`, `decrypt`, `rewrap` and `datakey`.

use super::{
    execution::{Execution, MissingKey},
    fields,
    request::{Parameters, Request},
    response::{FailureFormat, Output, respond},
    task::{Failure, OpenVersion, PlannedUse, Task, input_version, output_version, output_version_failure},
};
use crate::key::{TransitKey, VersionError};
use axum::response::Response;
use conclave_cluster::model::Version;
use conclave_key_algorithms::{
    EncryptionOptions, KeyError, KeySpec, KeyType, RsaPadding, SecretBytes, SecretText, Versioned,
    encode_base64, random_bytes,
};
use conclave_vault::{
    body::Body,
    call::Call,
    errors::{VaultError, invalid},
};

/// How much larger than an encryption the request to decrypt its ciphertext can be, with room for the client's formatting.
const DECRYPTION_OVERHEAD_BYTES: usize = 1_024;

pub(super) async fn encrypt(call: Call, body: Body) -> Result<Response, VaultError> {
    let mut request = Request::read(&body, fields::ENCRYPT)?;
    let has_context = has_contexts(&request)?;
    warn_of_padding(&mut request, "padding_scheme");
    let item_bytes_max = call
        .app
        .limits
        .body_bytes
        .saturating_sub(DECRYPTION_OVERHEAD_BYTES);
    let tasks = request.tasks(|item| {
        if item.size_bytes > item_bytes_max {
            return Err(Failure::invalid(
                "the ciphertext would be too large for a request to decrypt it; use a data key",
            ));
        }
        Ok(Encryption {
            plaintext: item.required_bytes("plaintext", "missing plaintext to encrypt")?,
            target: Target::parse(item, "padding_scheme")?,
            purpose: Purpose::Data,
        })
    });
    let new_spec = || new_key_spec(&request.parameters, has_context);
    let execution = Execution {
        if_missing: MissingKey::Create(&new_spec),
        ..Execution::new(&request, tasks)
    };
    let outcomes = execution.run(&call).await?;
    let failure_format = FailureFormat {
        output: Output::default(),
        sets_status: true,
    };
    respond(&call, &request, &outcomes, &failure_format)
}

pub(super) async fn decrypt(call: Call, body: Body) -> Result<Response, VaultError> {
    let request = Request::read(&body, fields::DECRYPT)?;
    has_contexts(&request)?;
    let tasks = request.tasks(|item| Decryption::parse(item, "padding_scheme"));
    let outcomes = Execution::new(&request, tasks).run(&call).await?;
    let failure_format = FailureFormat {
        output: Output {
            plaintext: Some(SecretText::default()),
            ..Output::default()
        },
        sets_status: true,
    };
    respond(&call, &request, &outcomes, &failure_format)
}

pub(super) async fn rewrap(call: Call, body: Body) -> Result<Response, VaultError> {
    let mut request = Request::read(&body, fields::REWRAP)?;
    has_contexts(&request)?;
    warn_of_padding(&mut request, "encrypt_padding_scheme");
    let tasks = request.tasks(|item| {
        Ok(Rewrapping {
            source: Decryption::parse(item, "decrypt_padding_scheme")?,
            target: Target::parse(item, "encrypt_padding_scheme")?,
        })
    });
    let outcomes = Execution::new(&request, tasks).run(&call).await?;
    respond(&call, &request, &outcomes, &FailureFormat::default())
}

pub(super) async fn generate_data_key(call: Call, body: Body) -> Result<Response, VaultError> {
    let purpose = match call.address.rest().split('/').nth(1) {
        Some("plaintext") => Purpose::PlaintextDataKey,
        Some("wrapped") => Purpose::WrappedDataKey,
        _ => return Err(invalid("Invalid path, must be 'plaintext' or 'wrapped'")),
    };
    let mut request = Request::read(&body, fields::DATA_KEY)?;
    warn_of_padding(&mut request, "padding_scheme");
    let tasks = request.tasks(|item| {
        let size_bytes = match (item.is_set("bits"), item.integer("bits")?) {
            (_, 128) => 16,
            (false, _) | (_, 256) => 32,
            (_, 512) => 64,
            _ => return Err(Failure::invalid("invalid bit length; use 128, 256 or 512")),
        };
        Ok(Encryption {
            plaintext: random_bytes(size_bytes)?,
            target: Target::parse(item, "padding_scheme")?,
            purpose,
        })
    });
    let outcomes = Execution::new(&request, tasks).run(&call).await?;
    respond(&call, &request, &outcomes, &FailureFormat::default())
}

/// Whether the items have contexts. Fails if only some do.
fn has_contexts(request: &Request) -> Result<bool, VaultError> {
    let items = request.items();
    match items.iter().filter(|item| item.is_set("context")).count() {
        0 => Ok(false),
        count if count == items.len() => Ok(true),
        _ => Err(invalid(
            "context should be set either in all the request blocks or in none",
        )),
    }
}

fn warn_of_padding(request: &mut Request, padding_field: &str) {
    if request
        .items()
        .iter()
        .any(|item| matches!(item.text(padding_field), Ok(Some("pkcs1v15"))))
    {
        let warning = "Conclave cannot decrypt a ciphertext with the padding scheme pkcs1v15; only a holder of the private key can";
        request.warnings.push(warning.to_owned());
    }
}

/// The key that `encrypt` creates if there is none. It is derived if the request has contexts.
fn new_key_spec(parameters: &Parameters, has_context: bool) -> Result<KeySpec, Failure> {
    let key_type = match parameters.text_or_empty("type")? {
        "" => KeyType::Aes256Gcm,
        name => KeyType::parse(name)?,
    };
    if !key_type.supports_encryption() {
        return Err(Failure::invalid(format!(
            "key type {key_type} not supported for this operation"
        )));
    }
    let is_convergent = parameters.flag("convergent_encryption")?;
    if is_convergent && !has_context {
        return Err(Failure::invalid(
            "convergent encryption requires derivation to be enabled, so context is required",
        ));
    }
    Ok(KeySpec::new(key_type, has_context, is_convergent, 0)?)
}

/// The inputs that an encryption and its decryption share.
struct Binding {
    context: SecretBytes,
    associated_data: SecretBytes,
    /// `None` if the item names no scheme.
    padding: Option<RsaPadding>,
}

impl Binding {
    fn parse(item: &Parameters, padding_field: &str) -> Result<Self, Failure> {
        let padding = item.text(padding_field)?.filter(|name| !name.is_empty());
        Ok(Self {
            context: item.bytes("context")?,
            associated_data: item.bytes("associated_data")?,
            padding: padding.map(RsaPadding::parse).transpose()?,
        })
    }

    fn options(&self) -> EncryptionOptions<'_> {
        EncryptionOptions {
            context: &self.context,
            associated_data: &self.associated_data,
            padding: self.padding.unwrap_or_default(),
        }
    }

    fn check_padding(&self, key_type: KeyType) -> Result<(), Failure> {
        match self.padding {
            Some(_) if !key_type.is_rsa() => Err(Failure::invalid(format!(
                "unsupported key type {key_type} for padding scheme"
            ))),
            _ => Ok(()),
        }
    }
}

/// How a new ciphertext is to be encrypted.
struct Target {
    key_version: i64,
    binding: Binding,
}

impl Target {
    fn parse(item: &Parameters, padding_field: &str) -> Result<Self, Failure> {
        Ok(Self {
            key_version: item.integer("key_version")?,
            binding: Binding::parse(item, padding_field)?,
        })
    }

    fn check(&self, spec: KeySpec) -> Result<(), Failure> {
        self.binding
            .options()
            .check_encryption(spec.key_type, spec.derivation)?;
        self.binding.check_padding(spec.key_type)
    }

    fn version(&self, key: &TransitKey) -> Result<Version, Failure> {
        self.check(key.settings.spec)?;
        output_version(key, self.key_version, "encryption")
    }

    fn encrypt(&self, version: &OpenVersion, plaintext: &[u8]) -> Result<Output, KeyError> {
        let ciphertext = version.material.encrypt(plaintext, &self.binding.options())?;
        Ok(Output {
            ciphertext: Some(Versioned::format(version.number, &ciphertext)),
            key_version: Some(version.number),
            ..Output::default()
        })
    }
}

struct Encryption {
    plaintext: SecretBytes,
    target: Target,
    purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Data,
    /// The response also has the plaintext.
    PlaintextDataKey,
    WrappedDataKey,
}

impl Task for Encryption {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        let operation = match self.purpose {
            Purpose::Data => "encrypt",
            Purpose::PlaintextDataKey | Purpose::WrappedDataKey => "datakey",
        };
        Ok(vec![(self.target.version(key)?, operation)])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        Ok(Output {
            plaintext: (self.purpose == Purpose::PlaintextDataKey).then(|| encode_base64(&self.plaintext)),
            ..self.target.encrypt(&versions[0], &self.plaintext)?
        })
    }

    fn check_new_key(&self, spec: KeySpec) -> Result<(), Failure> {
        match self.target.key_version {
            ..0 => Err(output_version_failure(VersionError::Negative, "encryption")),
            0 | 1 => self.target.check(spec),
            2.. => Err(output_version_failure(VersionError::TooNew, "encryption")),
        }
    }
}

struct Decryption {
    ciphertext: Versioned,
    binding: Binding,
}

impl Decryption {
    fn parse(item: &Parameters, padding_field: &str) -> Result<Self, Failure> {
        let ciphertext = match item.text_or_empty("ciphertext")? {
            "" => return Err(Failure::invalid("missing ciphertext to decrypt")),
            text => Versioned::parse_ciphertext(text)?,
        };
        let binding = Binding::parse(item, padding_field)?;
        Ok(Self { ciphertext, binding })
    }

    fn version(&self, key: &TransitKey) -> Result<Version, Failure> {
        let spec = key.settings.spec;
        self.binding
            .options()
            .check_decryption(spec.key_type, spec.derivation)?;
        self.binding.check_padding(spec.key_type)?;
        input_version(key, self.ciphertext.version, "ciphertext")
    }

    fn decrypt(&self, version: &OpenVersion) -> Result<SecretBytes, KeyError> {
        version
            .material
            .decrypt(&self.ciphertext.bytes, &self.binding.options())
    }
}

impl Task for Decryption {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        Ok(vec![(self.version(key)?, "decrypt")])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        Ok(Output {
            plaintext: Some(encode_base64(&self.decrypt(&versions[0])?)),
            ..Output::default()
        })
    }
}

struct Rewrapping {
    source: Decryption,
    target: Target,
}

impl Task for Rewrapping {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        Ok(vec![
            (self.source.version(key)?, "rewrap from"),
            (self.target.version(key)?, "rewrap to"),
        ])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        self.target
            .encrypt(&versions[1], &self.source.decrypt(&versions[0])?)
    }
}
