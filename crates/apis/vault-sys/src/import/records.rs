//! `sys/import/records`: one JSON object for each object that an import copied. With them, a later import from any host
//! can tell a change at the source from a change in this cluster. The server does not interpret them.

use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, Record};
use conclave_cluster::{apply::SEAL_SLOTS, model::Action};
use conclave_service::operations::OperationError;
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    paths::PathParameter,
    query,
    routes::RouteSpec,
};
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

pub(super) fn route() -> RouteSpec {
    RouteSpec::new(
        "What imports from one source have copied. A read returns the page after the key `after`, or the record `key`.",
    )
    .read(Action::Info, read)
    .write(Action::Put, write)
    .fields(&FIELDS)
}

const RECORDS: &str = "records";
const FIELDS: [Field; 1] = [field(
    RECORDS,
    Kind::Any,
    "The records to store, by key. `null` deletes one.",
)];
const WRITTEN_MAX: usize = 256;
const PAGE_RECORDS: usize = 2_000;
const KEY_BYTES_MAX: usize = 4_096;
const SOURCE_BYTES_MAX: usize = 64;

struct ImportRecord(Map<String, Value>);

impl Record for ImportRecord {
    const KIND: &'static str = "import record";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(&self.0)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().map(Self)
    }
}

async fn read(call: Call, source: PathParameter) -> Result<ApiResponse, VaultError> {
    let prefix = folder(&call, &source)?;
    call.audit_lookup(&format!("{}s of {}", ImportRecord::KIND, source.as_str()))
        .await?;
    let (registry, home) = (call.app.operations.registry(), call.namespace_path());
    let name = |parameter| query::parameter(call.query(), parameter).map(|key| format!("{prefix}/{key}"));
    if let Some(name) = name("key") {
        let lookup = registry
            .lookup::<ImportRecord>(home, &name, call.deadline())
            .await;
        let record = lookup.map_err(OperationError::from)?.record;
        return Ok(envelope::ok(&call.caller, &record.ok_or(VaultError::Nothing)?.0));
    }
    let pick =
        |name: &str, record: Arc<ImportRecord>| Some((name.split_once('/')?.1.to_owned(), record.0.clone()));
    let after = name("after");
    let page = registry.page::<ImportRecord, _>(
        home,
        &prefix,
        after.as_deref(),
        PAGE_RECORDS,
        pick,
        call.deadline(),
    );
    let page = page.await.map_err(OperationError::from)?;
    let next = page
        .picked
        .last()
        .filter(|_| page.has_more)
        .map(|(key, _)| key.clone());
    let records = BTreeMap::from_iter(page.picked);
    Ok(envelope::ok(
        &call.caller,
        &json!({"records": records, "next": next, "value_bytes_max": call.app.operations.value_bytes_max()}),
    ))
}

async fn write(call: Call, source: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (prefix, fields) = (folder(&call, &source)?, Fields::read(&body)?);
    let records: BTreeMap<String, Option<Map<String, Value>>> = fields
        .deserialized(RECORDS, "an object whose values are objects or null")?
        .ok_or_else(|| VaultError::field(RECORDS, "it is required"))?;
    let is_valid = |key: &String| (1..=KEY_BYTES_MAX).contains(&key.len()) && !key.contains(char::is_control);
    if records.len() > WRITTEN_MAX || !records.keys().all(is_valid) {
        let reason = format!(
            "it may have {WRITTEN_MAX} keys of 1 to {KEY_BYTES_MAX} bytes, without control characters"
        );
        return Err(VaultError::field(RECORDS, reason));
    }
    let operations = &call.app.operations;
    operations
        .wait_briefly_for_version(SEAL_SLOTS, call.deadline())
        .await?;
    let change = |draft: &mut Draft<'_>| {
        for (key, record) in &records {
            let name = format!("{prefix}/{key}");
            match record {
                Some(record) => draft.put(call.namespace_path(), &name, &ImportRecord(record.clone()))?,
                None => draft.delete::<ImportRecord>(call.namespace_path(), &name)?,
            }
        }
        Ok(())
    };
    call.change("import records", change).await?;
    Ok(envelope::no_content(&call.caller, &fields.warnings(&FIELDS)))
}

/// The registry folder of a source's records. Only the root namespace has any, so they outlive the namespaces that they
/// describe.
fn folder(call: &Call, source: &PathParameter) -> Result<String, VaultError> {
    if !call.address.namespace.is_root() {
        return Err(invalid("import records exist only in the root namespace"));
    }
    let source = source.as_str();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    if source.len() > SOURCE_BYTES_MAX || !source.bytes().all(is_allowed) {
        let reason = format!("it must be at most {SOURCE_BYTES_MAX} letters, digits and hyphens");
        return Err(VaultError::field("source", reason));
    }
    Ok(format!("import-{source}"))
}
