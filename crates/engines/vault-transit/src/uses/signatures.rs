//! `sign`, `hmac` and `verify`.

use super::{
    execution::{Execution, MissingKey},
    fields,
    request::{Parameters, Request},
    response::{FailureFormat, Output, respond},
    task::{Failure, OpenVersion, PlannedUse, Task, input_version, output_version},
};
use crate::{key::TransitKey, versions::Logging};
use axum::response::Response;
use conclave_key_algorithms::{
    HashAlgorithm, KeyError, Marshaling, RsaSignatureScheme, SaltLength, SecretBytes, SignatureOptions,
    Versioned,
};
use conclave_vault::{
    body::Body,
    call::Call,
    errors::{VaultError, invalid},
};

const DEFAULT_HASH: &str = "sha2-256";
const SIGNING_KEY_MISSING: MissingKey<'static> = MissingKey::Reject("signing key not found");

pub(super) async fn sign(call: Call, body: Body) -> Result<Response, VaultError> {
    let mut request = Request::read(&body, fields::SIGN)?;
    let options = signature_options(&call, &mut request)?;
    let key_version = request.parameters.integer("key_version")?;
    let tasks = request.tasks(|item| {
        let message = Message::parse(item, request.is_batch(), options)?;
        Ok(Signing { message, key_version })
    });
    let execution = Execution {
        logging: Logging::EachCall,
        check_key: &check_signing_key,
        if_missing: SIGNING_KEY_MISSING,
        ..Execution::new(&request, tasks)
    };
    let outcomes = execution.run(&call).await?;
    respond(&call, &request, &outcomes, &FailureFormat::default())
}

pub(super) async fn compute_hmac(call: Call, body: Body) -> Result<Response, VaultError> {
    let request = Request::read(&body, fields::HMAC)?;
    let algorithm = hmac_algorithm(&call, &request.parameters, &["algorithm"])?;
    let key_version = request.parameters.integer("key_version")?;
    let tasks = request.tasks(|item| {
        Ok(HmacComputation {
            input: item.required_bytes("input", "missing input for HMAC")?,
            algorithm,
            key_version,
        })
    });
    let check_version = |key: &TransitKey| output_version(key, key_version, "the HMAC").map(drop);
    let execution = Execution {
        uses_hmac_key: true,
        check_key: &check_version,
        ..Execution::new(&request, tasks)
    };
    let outcomes = execution.run(&call).await?;
    respond(&call, &request, &outcomes, &FailureFormat::default())
}

pub(super) async fn verify(call: Call, body: Body) -> Result<Response, VaultError> {
    let mut request = Request::read(&body, fields::VERIFY)?;
    let execution = if has_hmacs(&request)? {
        let algorithm = hmac_algorithm(&call, &request.parameters, &["hash_algorithm", "algorithm"])?;
        let tasks = request.tasks(|item| {
            Ok(HmacVerification {
                input: input(item, request.is_batch())?,
                algorithm,
                hmac: Versioned::parse_hmac(item.text_or_empty("hmac")?)?,
            })
        });
        Execution {
            uses_hmac_key: true,
            ..Execution::new(&request, tasks)
        }
    } else {
        let options = signature_options(&call, &mut request)?;
        let tasks = request.tasks(|item| {
            Ok(SignatureVerification {
                message: Message::parse(item, request.is_batch(), options)?,
                signature: Versioned::parse_signature(item.text_or_empty("signature")?, options.marshaling)?,
            })
        });
        Execution {
            check_key: &check_signing_key,
            if_missing: SIGNING_KEY_MISSING,
            ..Execution::new(&request, tasks)
        }
    };
    let outcomes = execution.run(&call).await?;
    let failure_format = FailureFormat {
        output: verdict(false),
        sets_status: false,
    };
    respond(&call, &request, &outcomes, &failure_format)
}

/// Whether the items have HMACs instead of signatures. Fails unless all have the same of the two.
fn has_hmacs(request: &Request) -> Result<bool, VaultError> {
    let items = request.items();
    let count = |name: &str| items.iter().filter(|item| item.is_set(name)).count();
    match (count("signature"), count("hmac")) {
        (0, 0) => Err(invalid("missing one of 'signature' or 'hmac' to verify")),
        (0, hmac_count) if hmac_count == items.len() => Ok(true),
        (signature_count, 0) if signature_count == items.len() => Ok(false),
        _ if request.is_batch() => Err(invalid(
            "elements of batch_input must all provide 'signature' or all provide 'hmac'",
        )),
        _ => Err(invalid("provide only one of 'signature' and 'hmac'")),
    }
}

fn check_signing_key(key: &TransitKey) -> Result<(), Failure> {
    match key.key_type() {
        key_type if key_type.supports_signing() => Ok(()),
        key_type => Err(Failure::invalid(format!(
            "key type {key_type} does not support signing"
        ))),
    }
}

/// The segment after the key's name. It overrides the body, so that a policy can fix the algorithm.
fn algorithm_in_path(call: &Call) -> Option<&str> {
    call.address.rest().split('/').nth(2)
}

/// The algorithm in the path, or else in the first of these fields that is set.
fn hmac_algorithm(call: &Call, parameters: &Parameters, names: &[&str]) -> Result<HashAlgorithm, Failure> {
    let name = match (
        algorithm_in_path(call),
        names.iter().find(|name| parameters.is_set(name)),
    ) {
        (Some(algorithm), _) => algorithm,
        (None, Some(name)) => parameters.text_or_empty(name)?,
        (None, None) => DEFAULT_HASH,
    };
    Ok(HashAlgorithm::parse(name)?)
}

fn signature_options(call: &Call, request: &mut Request) -> Result<SignatureOptions, Failure> {
    let parameters = &request.parameters;
    // Vault reads `algorithm` only if `hash_algorithm` is present but empty. The signatures that it made for other clients
    // that send `algorithm` are over SHA-256, and must still verify.
    let deprecated_name = parameters.text_or_empty("algorithm")?;
    let hash_name = match (algorithm_in_path(call), parameters.text("hash_algorithm")?) {
        (Some(name), _) => name,
        (None, Some("")) if !deprecated_name.is_empty() => deprecated_name,
        (None, None | Some("")) => DEFAULT_HASH,
        (None, Some(name)) => name,
    };
    let options = SignatureOptions {
        hash: HashAlgorithm::parse_or_none(hash_name)?,
        prehashed: parameters.flag("prehashed")?,
        rsa_scheme: RsaSignatureScheme::parse(parameters.text_or_empty("signature_algorithm")?)?,
        salt_length: SaltLength::parse(parameters.text_or_empty("salt_length")?)?,
        marshaling: Marshaling::parse(parameters.text_or_empty("marshaling_algorithm")?)?,
    };
    if !deprecated_name.is_empty() && deprecated_name != hash_name {
        let warning = format!(
            "algorithm is ignored for signatures, and {hash_name} is used; set hash_algorithm instead"
        );
        request.warnings.push(warning);
    }
    Ok(options)
}

/// As in Vault, only a single request may omit an empty input.
fn input(item: &Parameters, is_in_batch: bool) -> Result<SecretBytes, Failure> {
    match is_in_batch {
        true => item.required_bytes("input", "missing input"),
        false => item.bytes("input"),
    }
}

fn verdict(is_valid: bool) -> Output {
    Output {
        is_valid: Some(is_valid),
        ..Output::default()
    }
}

/// The inputs that a signature and its verification share.
struct Message {
    input: SecretBytes,
    context: SecretBytes,
    options: SignatureOptions,
}

impl Message {
    fn parse(item: &Parameters, is_in_batch: bool, options: SignatureOptions) -> Result<Self, Failure> {
        Ok(Self {
            input: input(item, is_in_batch)?,
            context: item.bytes("context")?,
            options,
        })
    }

    fn check(&self, key: &TransitKey) -> Result<(), KeyError> {
        self.options.check(key.key_type())?;
        key.settings.spec.derivation.check_context(&self.context)
    }
}

struct Signing {
    message: Message,
    key_version: i64,
}

impl Task for Signing {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        self.message.check(key)?;
        Ok(vec![(output_version(key, self.key_version, "signing")?, "sign")])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        let (OpenVersion { number, material }, message) = (&versions[0], &self.message);
        let signature = material.sign(&message.input, &message.context, &message.options)?;
        let public_key = material.derived_public_key(&message.context)?;
        Ok(Output {
            signature: Some(Versioned::format_signature(
                *number,
                &signature,
                message.options.marshaling,
            )),
            public_key: public_key.map(|public_key| public_key.to_vault_text()),
            key_version: Some(*number),
            ..Output::default()
        })
    }
}

struct SignatureVerification {
    message: Message,
    signature: Versioned,
}

impl Task for SignatureVerification {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        self.message.check(key)?;
        Ok(vec![(
            input_version(key, self.signature.version, "signature")?,
            "verify",
        )])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        let Message {
            input,
            context,
            options,
        } = &self.message;
        versions[0]
            .material
            .verify(input, context, &self.signature.bytes, options)
            .map(verdict)
    }
}

struct HmacComputation {
    input: SecretBytes,
    algorithm: HashAlgorithm,
    key_version: i64,
}

impl Task for HmacComputation {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        Ok(vec![(output_version(key, self.key_version, "the HMAC")?, "hmac")])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        let hmac = versions[0].material.hmac(self.algorithm, &self.input)?;
        Ok(Output {
            hmac: Some(Versioned::format(versions[0].number, &hmac)),
            ..Output::default()
        })
    }
}

struct HmacVerification {
    input: SecretBytes,
    algorithm: HashAlgorithm,
    hmac: Versioned,
}

impl Task for HmacVerification {
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure> {
        Ok(vec![(input_version(key, self.hmac.version, "HMAC")?, "verify")])
    }

    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError> {
        versions[0]
            .material
            .verify_hmac(self.algorithm, &self.input, &self.hmac.bytes)
            .map(verdict)
    }
}
