//! Lists, removes and promotes Raft members by node name. While a wiped node replaces its old member, both
//! have the same name and are identified by Raft ID.

use conclave_api::ApiResponse;
use conclave_raft::{identity::RaftId, node::Member};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use zeroize::Zeroizing;

/// The path at which Vault nodes join a cluster.
pub(crate) const JOIN: &str = "/sys/storage/raft/join";

/// The timeout for a membership change, slightly below that of Vault's clients.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(50);

/// A member's name, or its Raft ID if the name is ambiguous.
pub(super) fn name(members: &BTreeMap<RaftId, Member>, id: RaftId) -> String {
    let member_name = |member: &Member| member.record.name.clone();
    let name = members.get(&id).map(member_name).unwrap_or_default();
    let is_shared = members
        .iter()
        .any(|(other, member)| *other != id && member.record.name == name);
    if is_shared { id.0.to_string() } else { name }
}

pub(super) async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let members = call.app.operator.members(&call.caller).await?;
    let raft = &members.raft;
    let render_server = |(id, member): (&RaftId, &Member)| -> Value {
        json!({
            "node_id": name(&raft.members, *id),
            "address": member.record.host_and_port(),
            "leader": raft.leader == Some(*id),
            "protocol_version": "3",
            "voter": member.voter,
        })
    };
    let servers: Vec<Value> = raft.members.iter().map(render_server).collect();
    let view = json!({ "config": { "index": 0, "servers": servers } });
    let unsure = (!members.are_confirmed)
        .then(|| "this node may not have the latest membership change yet".to_owned());
    let warnings: Vec<String> = unsure.into_iter().collect();
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

pub(super) async fn remove(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (operator, member) = (&call.app.operator, requested_server_id(&body)?);
    operator
        .remove_member_called(&call.caller, &member, CHANGE_TIMEOUT)
        .await?;
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn promote(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (operator, member) = (&call.app.operator, requested_server_id(&body)?);
    operator
        .promote_member_called(&call.caller, &member, CHANGE_TIMEOUT)
        .await?;
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn reject_demote() -> VaultError {
    invalid("a voter cannot be demoted: remove it, and add it again with an empty data directory")
}

fn requested_server_id(body: &Body) -> Result<Zeroizing<String>, VaultError> {
    let server_id = Fields::read(body)?.string("server_id")?;
    let server_id = server_id.filter(|server_id| !server_id.is_empty());
    server_id.ok_or_else(|| invalid("no server id provided"))
}

/// Explains how to add a node. It needs no token, because a joining node has none.
pub(crate) async fn join() -> VaultError {
    invalid(
        "nodes do not join through this endpoint: start the node with an empty data directory and a \
         configuration that lists the cluster's nodes, then run `conclave cluster add NAME` and \
         `conclave cluster promote NAME`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::identity::NodeRecord;

    #[test]
    fn members_with_the_same_name_use_raft_ids() {
        let member = |name: &str| Member {
            record: NodeRecord {
                name: name.to_owned(),
                ..NodeRecord::default()
            },
            voter: true,
            matched_index: None,
            last_acknowledged_ms: None,
        };
        let members = [(1, "a"), (2, "b"), (5, "b")];
        let members = members.map(|(id, name)| (RaftId(id), member(name))).into();
        let names = [1, 2, 5].map(|id| name(&members, RaftId(id)));
        assert_eq!(names, ["a", "2", "5"]);
    }
}
