//! Reads a request's fields and the items of its batch, each in one pass.

use super::{
    fields::{BATCH_INPUT, REJECTED_IN_ITEMS},
    task::{Failure, SharedTask, Task},
};
use conclave_key_algorithms::SecretBytes;
use conclave_vault::{
    body::Body,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, batch_items, decode_base64, parse_flag, parse_integer, scalar_text},
};
use std::{
    collections::BTreeSet,
    slice,
    sync::{Arc, OnceLock},
};
use zeroize::Zeroizing;

/// The maximum number of items in a batch. It is Vault's default limit for any JSON array.
const ITEMS_MAX: usize = 10_000;
/// How many unknown fields of items a warning names.
const UNKNOWN_NAMES_MAX: usize = 16;

/// A request to compute with a key.
pub(super) struct Request {
    pub(super) parameters: Parameters,
    batch: Option<Vec<Parameters>>,
    pub(super) warnings: Vec<String>,
    /// A warning that depends on the key, which is found after the request is read.
    pub(super) key_warning: OnceLock<&'static str>,
}

/// The fields of a request or of one item. `null` counts as missing.
pub(super) struct Parameters {
    /// Each name with its value as text, or `None` for a list or an object.
    values: Vec<(Zeroizing<String>, Option<Zeroizing<String>>)>,
    /// The size of the values in JSON.
    pub(super) size_bytes: usize,
}

impl Request {
    pub(super) fn read(body: &Body, known_fields: &[Field]) -> Result<Self, VaultError> {
        let fields = Fields::read(body)?;
        let mut batch_json = None;
        let parameters = Parameters::new(fields.entries().inspect(|(name, json)| {
            if name.as_str() == BATCH_INPUT && *json != "null" {
                batch_json = Some(*json);
            }
        }));
        let mut request = Self {
            parameters,
            batch: None,
            warnings: fields.warnings(known_fields),
            key_warning: OnceLock::new(),
        };
        let item_fields = known_fields.iter().find_map(|field| match field.kind {
            Kind::Batch(item_fields) => Some(item_fields),
            _ => None,
        });
        if let (Some(json), Some(item_fields)) = (batch_json, item_fields) {
            request.batch = Some(read_batch(json)?);
            request.warn_of_ignored_fields(item_fields);
        }
        Ok(request)
    }

    pub(super) fn is_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// The items of the batch, or the request's own fields as its only item. There is at least one.
    pub(super) fn items(&self) -> &[Parameters] {
        self.batch.as_deref().unwrap_or(slice::from_ref(&self.parameters))
    }

    /// A task for each item, or why it has none.
    pub(super) fn tasks<T: Task + 'static>(
        &self,
        parse: impl Fn(&Parameters) -> Result<T, Failure>,
    ) -> Vec<Result<SharedTask, Failure>> {
        let to_task = |item: &Parameters| {
            if let Some(field) = REJECTED_IN_ITEMS.iter().find(|field| item.is_set(field.name)) {
                let message = format!("{}: it is not supported. {}", field.name, field.about);
                return Err(Failure::invalid(message));
            }
            Ok(Arc::new(parse(item)?) as SharedTask)
        };
        self.items().iter().map(to_task).collect()
    }

    /// A field next to the batch is no default for its items. Vault ignores it, so applying it would make ciphertexts
    /// that Vault wrote for the same request undecryptable.
    fn warn_of_ignored_fields(&mut self, item_fields: &[&str]) {
        for name in item_fields {
            if self.parameters.is_set(name)
                && (*name != "key_version" || self.parameters.integer(name).ok() != Some(0))
            {
                self.warnings.push(format!(
                    "{name} is ignored next to {BATCH_INPUT}; set it in each item"
                ));
            }
        }
        let mut unknown_names = BTreeSet::new();
        for (name, _) in self.batch.iter().flatten().flat_map(|item| &item.values) {
            let name = name.as_str();
            let is_known = name == "reference"
                || item_fields.contains(&name)
                || REJECTED_IN_ITEMS.iter().any(|field| field.name == name);
            if !is_known && unknown_names.len() < UNKNOWN_NAMES_MAX {
                unknown_names.insert(name);
            }
        }
        if !unknown_names.is_empty() {
            let names = Vec::from_iter(unknown_names).join(" ");
            self.warnings.push(format!(
                "Endpoint ignored these parameters in the items of {BATCH_INPUT}: [{names}]"
            ));
        }
    }
}

fn read_batch(json: &str) -> Result<Vec<Parameters>, VaultError> {
    let items =
        batch_items(json).ok_or_else(|| VaultError::field(BATCH_INPUT, "it must be a list of objects"))?;
    match items.len() {
        0 => Err(invalid("missing batch input to process")),
        1..=ITEMS_MAX => Ok(items.iter().map(|item| Parameters::new(item.fields())).collect()),
        _ => Err(VaultError::field(
            BATCH_INPUT,
            format!("it can have at most {ITEMS_MAX} items"),
        )),
    }
}

impl Parameters {
    fn new<'a>(entries: impl Iterator<Item = (Zeroizing<String>, &'a str)>) -> Self {
        let (mut values, mut size_bytes) = (Vec::new(), 0);
        for (name, json) in entries.filter(|(_, json)| *json != "null") {
            size_bytes += json.len();
            values.push((name, scalar_text(json)));
        }
        Self { values, size_bytes }
    }

    /// Whether the field has a value other than the empty string.
    pub(super) fn is_set(&self, name: &str) -> bool {
        !matches!(self.text(name), Ok(None | Some("")))
    }

    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, Failure> {
        match self.values.iter().find(|(other, _)| other.as_str() == name) {
            None => Ok(None),
            Some((_, Some(text))) => Ok(Some(text.as_str())),
            Some((_, None)) => Err(Failure::invalid(format!(
                "{name}: it cannot be a list or an object"
            ))),
        }
    }

    /// A missing field is empty.
    pub(super) fn text_or_empty(&self, name: &str) -> Result<&str, Failure> {
        self.text(name).map(Option::unwrap_or_default)
    }

    /// Decodes base64. A missing field is empty.
    pub(super) fn bytes(&self, name: &str) -> Result<SecretBytes, Failure> {
        let error = || Failure::invalid(format!("unable to decode {name}: illegal base64 data"));
        decode_base64(self.text_or_empty(name)?).ok_or_else(error)
    }

    /// Like [`Self::bytes`], for a field that must be present, even if it is empty.
    pub(super) fn required_bytes(&self, name: &str, missing_message: &str) -> Result<SecretBytes, Failure> {
        self.text(name)?
            .ok_or_else(|| Failure::invalid(missing_message))?;
        self.bytes(name)
    }

    /// A missing field is 0.
    pub(super) fn integer(&self, name: &str) -> Result<i64, Failure> {
        match self.text_or_empty(name)? {
            "" => Ok(0),
            text => parse_integer(text)
                .ok_or_else(|| Failure::invalid(format!("{name}: it must be a whole number"))),
        }
    }

    /// A missing field is false.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Failure> {
        parse_flag(self.text_or_empty(name)?)
            .ok_or_else(|| Failure::invalid(format!("{name}: it must be true or false")))
    }
}
