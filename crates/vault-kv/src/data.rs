//! The KV v2 `data/` routes, which read, write, patch and delete values.

use super::{request_fields::DATA, secret_path::SecretPath};
use conclave_api::{Answer, Edge};
use conclave_cluster::{command::Which, model::Version};
use conclave_service::operations::{
    Caller, Change, Fetched, Follows, New, OperationError, Rules, Versions, Written,
};
use conclave_types::{name::FullName, object::Object, plaintext::Plaintext};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope::{self, RawObject, VersionMetadata},
    errors::Refusal,
    fields::{FieldSource, Fields},
    query::{self, VersionSelector},
};
use serde::Serialize;

/// The response to a read.
#[derive(Serialize)]
struct Data<'a> {
    data: Option<RawObject<'a>>,
    metadata: VersionMetadata,
}

pub(super) async fn read(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    let found = fetch(&call.edge, &call.caller, &named.secret()?, call.query()).await?;
    let metadata = VersionMetadata::new(&found.secret, &found.version);
    Ok(match &found.value {
        Some(value) => {
            let object = Object::of_value(value);
            let data = Some(RawObject::new(&object));
            envelope::answer(&call.caller, &Data { data, metadata })
        }
        None => envelope::gone(&call.caller, &Data { data: None, metadata }),
    })
}

/// Reads the version that a query selects.
pub(super) async fn fetch(
    edge: &Edge,
    caller: &Caller,
    name: &FullName,
    query: Option<&str>,
) -> Result<Fetched, Refusal> {
    let which = match query::version_in(query)? {
        VersionSelector::Current => Which::Active,
        VersionSelector::Version(version) => Which::Number(version),
        VersionSelector::Never => return Err(Refusal::Nothing),
    };
    Ok(edge
        .operations
        .fetch(caller, name, which, edge.deadline())
        .await?)
}

pub(super) async fn write(call: Call, named: SecretPath, body: Body) -> Result<Answer, Refusal> {
    let name = named.secret_to_write()?;
    let request = Request::read(&body)?;
    let value = New::Value(request.data.into_value());
    let written = call
        .edge
        .operations
        .write(&call.caller, &name, value, &request.rules, call.deadline())
        .await?;
    Ok(written_answer(&call.caller, &written, &request.warnings))
}

pub(super) async fn patch(call: Call, named: SecretPath, body: Body) -> Result<Answer, Refusal> {
    let name = named.secret_to_write()?;
    let request = Request::read(&body)?;
    let patched = |present: Plaintext| Ok(Object::of_value(&present).patched(&request.data).into_value());
    let written = call
        .edge
        .operations
        .write(
            &call.caller,
            &name,
            New::Of(&patched),
            &request.rules,
            call.deadline(),
        )
        .await;
    match written {
        Ok(written) => Ok(written_answer(&call.caller, &written, &request.warnings)),
        // A patch of a deleted version returns its metadata, with the deletion time.
        Err(OperationError::NotAvailable) => {
            let found = call
                .edge
                .operations
                .fetch(&call.caller, &name, Which::Active, call.deadline())
                .await?;
            let metadata = VersionMetadata::new(&found.secret, &found.version);
            Ok(envelope::gone(&call.caller, &metadata))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn delete(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    let (name, change) = (named.secret()?, Change::Delete(Versions::Active));
    let deleted = call
        .edge
        .operations
        .change(&call.caller, &name, change, call.deadline())
        .await;
    ignore_not_found(deleted)?;
    Ok(envelope::done(&call.caller, &[]))
}

/// Treats a missing secret or version as success.
pub(super) fn ignore_not_found(changed: Result<(), OperationError>) -> Result<(), Refusal> {
    match changed {
        Ok(()) | Err(OperationError::NotFound | OperationError::VersionNotFound) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn written_answer(caller: &Caller, written: &Written, warnings: &[String]) -> Answer {
    let metadata = VersionMetadata::new(&written.secret, &written.version);
    envelope::answer_with_warnings(caller, &metadata, warnings)
}

/// A write or patch request, with its check-and-set condition.
struct Request {
    data: Object,
    rules: Rules,
    warnings: Vec<String>,
}

impl Request {
    fn read(body: &(impl FieldSource + ?Sized)) -> Result<Self, Refusal> {
        let fields = Fields::read(body)?;
        let data = fields.object("data")?.ok_or(Refusal::NoData)?;
        let options = fields.object("options")?;
        let expected = options.map(Fields::from).map(|options| options.integer("cas"));
        let expected = expected.transpose().map_err(|_| {
            let reason = "error parsing check-and-set parameter: it must be a whole number";
            Refusal::field("options.cas", reason)
        })?;
        let follows = match expected.flatten() {
            None => Follows::Anything,
            Some(0) => Follows::Nothing,
            Some(number) => match u32::try_from(number).ok().and_then(Version::new) {
                Some(version) => Follows::Version(version),
                // The number is out of range, so it cannot match.
                None => return Err(OperationError::CheckAndSet.into()),
            },
        };
        Ok(Self {
            data,
            rules: Rules::activating(Some(Rules::KEEP_VERSIONS)).following(follows),
            warnings: fields.unknown(&DATA.map(|field| field.name)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<Request, Refusal> {
        Request::read(body.as_bytes())
    }

    #[test]
    fn check_and_set_is_a_version_or_none_at_all() {
        let follows = |options: &str| {
            let request = read(&format!(r#"{{"data":{{}},"options":{options}}}"#));
            request.map(|request| request.rules.follows)
        };
        for none in ["{}", "null"] {
            assert_eq!(follows(none).unwrap(), Follows::Anything);
        }
        assert_eq!(follows(r#"{"cas":0}"#).unwrap(), Follows::Nothing);
        for two in [r#"{"cas":2}"#, r#"{"cas":"2"}"#] {
            assert_eq!(follows(two).unwrap(), Follows::Version(Version::new(2).unwrap()));
        }
        for never in ["-1", "4294967296"] {
            let refused = follows(&format!(r#"{{"cas":{never}}}"#));
            assert!(matches!(
                refused,
                Err(Refusal::Operation(OperationError::CheckAndSet))
            ));
        }
        assert!(matches!(
            follows(r#"{"cas":"two"}"#),
            Err(Refusal::Field {
                name: "options.cas",
                ..
            })
        ));
        assert!(matches!(
            follows("[]"),
            Err(Refusal::Field { name: "options", .. })
        ));
    }

    #[test]
    fn data_is_an_object() {
        for none in ["", "{}", r#"{"data":null}"#, r#"{"Data":{}}"#] {
            assert!(matches!(read(none), Err(Refusal::NoData)), "{none}");
        }
        for wrong in ["[]", "\"x\"", "1"] {
            let refused = read(&format!(r#"{{"data":{wrong}}}"#));
            assert!(
                matches!(refused, Err(Refusal::Field { name: "data", .. })),
                "{wrong}"
            );
        }
        for broken in ["{", "[1]", r#"{"data":{"a":1,"a":2}}"#, r#"{"data":{}} {}"#] {
            assert!(matches!(read(broken), Err(Refusal::Json(_))), "{broken}");
        }
        let request = read(r#"{"data":{"a" : 1.0},"ttl":1}"#).expect("the request is valid");
        assert_eq!(request.data.as_str(), r#"{"a":1.0}"#);
        assert_eq!(request.warnings.len(), 1);
    }
}
