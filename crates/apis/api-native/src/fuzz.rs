//! Fuzz test of the parsers for request bodies and audit cursors.

use super::{audit, call::parse_message};
use conclave_api::base64_value;
use conclave_audit::entry_id::{format_entry_id, parse_entry_id as read_key};
use conclave_fuzz::{explore, in_bounded_memory};
use conclave_proto::messages::{
    AddMember, AuditArchived, AuditLimit, AuditListRequest, CreateApiKey, CreateAuthKey, CreateScalewayKey,
    CreateVersion, DeleteApiKey, MemberId, Rekey, TransferLeadership, Verify,
};
use serde::{Serialize, de::DeserializeOwned};

#[test]
fn messages() {
    let seeds = [
        r#"{"since_ms":1,"until_ms":2,"secret":"a/b","principal":"cn:app","action":"get","outcome":"done","limit":7,"cursor":"7-0-1","newest_first":true}"#,
        r#"{"limit_bytes":65536,"at_limit":"prune-oldest"}"#,
        r#"{"name":"n4","timeout_ms":5}"#,
        r#"{"id":3,"timeout_ms":null}"#,
        r#"{"to":2}"#,
        r#"{"key_file":"/k"}"#,
        r#"{"permission":"read","path":"/a","ttl_ms":5}"#,
        "",
        " {} ",
    ];
    explore!("messages", seeds, |input: &[u8]| {
        fn read<T: DeserializeOwned + Serialize + PartialEq + std::fmt::Debug>(input: &[u8]) -> Option<T> {
            match in_bounded_memory(input.len(), || parse_message::<T>(input)) {
                Ok(message) => {
                    let written = serde_json::to_vec(&message).expect("messages have a JSON form");
                    let again = parse_message::<T>(&written).ok();
                    assert_eq!(again.as_ref(), Some(&message));
                    Some(message)
                }
                Err(failure) => {
                    assert_eq!(failure.into_api_response().status(), 400);
                    None
                }
            }
        }
        read::<AuditLimit>(input);
        read::<AuditArchived>(input);
        read::<AddMember>(input);
        read::<MemberId>(input);
        read::<TransferLeadership>(input);
        read::<Verify>(input);
        read::<Rekey>(input);
        read::<CreateScalewayKey>(input);
        read::<CreateAuthKey>(input);
        read::<CreateApiKey>(input);
        read::<DeleteApiKey>(input);
        in_bounded_memory(input.len(), || {
            if let Ok(request) = parse_message::<CreateVersion<'_>>(input) {
                let _ = base64_value::read(request.value.get());
            }
        });
        if let Some(request) = read::<AuditListRequest>(input) {
            match audit::parse_audit_query(&request) {
                Ok(query) => {
                    let principal = query.principal.map(|principal| principal.to_string());
                    assert_eq!(principal, request.principal);
                    let name = query.name.map(|name| name.name.as_str().to_owned());
                    assert_eq!(name, request.secret);
                    let cursor = query.cursor.map(|cursor| read_key(&format_entry_id(&cursor)));
                    assert_eq!(cursor, cursor.map(|_| query.cursor));
                }
                Err(failure) => assert_eq!(failure.into_api_response().status(), 400),
            }
        }
    });
}
