//! `teams/repair`: finds the teams and applications whose read prefixes lack rules, and adds those. It changes no setting,
//! group or role, so no token is revoked.

use super::{is_below, kv_rules, validate};
use crate::{
    Api, TaskError,
    setup::{
        POLICIES_PATH, SetupKind, SetupName,
        record::{Phase, StoredPolicy},
    },
};
use conclave_proto::{
    tasks::{Access, AccessLevel, ListPage, RepairRequest, WideRules},
    views::NamespaceList,
};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

/// The namespaces and policies that one page examines.
const READS_MAX: usize = 200;

#[derive(Deserialize)]
struct Settings {
    access: Vec<Access>,
}

/// Repairs a page of this namespace and those below it. The cursor is a namespace, a slash and the last policy in it.
pub async fn repair(api: Api, request: RepairRequest) -> Result<ListPage<WideRules>, TaskError> {
    let body = json!({ "namespace": Some(api.namespace()).filter(|path| !path.is_empty()) });
    let list: NamespaceList = api.native_post("namespaces/list", &body).await?;
    let mut namespaces = BTreeSet::from([api.namespace().to_owned()]);
    namespaces.extend(list.namespaces.into_iter().map(|namespace| namespace.path));
    let cursor = request.after.as_deref().unwrap_or("/").rsplit_once('/');
    let after = cursor.ok_or_else(|| TaskError::invalid("after: it must be the `next` of a page"))?;
    let mut page = ListPage {
        items: Vec::new(),
        unreadable: Vec::new(),
        next: None,
    };
    let mut reads = 0;
    for namespace in namespaces.split_off(after.0) {
        if reads >= READS_MAX {
            page.next = Some(format!("{namespace}/"));
            break;
        }
        reads += 1;
        let api = api.in_namespace(&namespace);
        let full_path = |path: &str| format!("{namespace}/{path}").trim_start_matches('/').to_owned();
        let mut policies = match setup_policies(&api).await {
            Err(error) if error.is_denied() => {
                page.unreadable.push(full_path(POLICIES_PATH));
                continue;
            }
            result => result?,
        };
        policies.retain(|policy| (namespace.as_str(), policy.as_str()) > after);
        for policy in policies {
            let Some(setup) = setup_of(&policy) else {
                continue;
            };
            match repair_one(&api, &setup, request.dry_run).await {
                Err(error) if error.is_denied() => page.unreadable.push(full_path(&setup.policy_path())),
                result => page.items.extend(result?),
            }
            reads += 1;
            if reads >= READS_MAX {
                page.next = Some(format!("{namespace}/{policy}"));
                return Ok(page);
            }
        }
    }
    Ok(page)
}

/// The names of at least the policies of teams and applications.
async fn setup_policies(api: &Api) -> Result<BTreeSet<String>, TaskError> {
    let mut policies = BTreeSet::new();
    for kind in [SetupKind::Team, SetupKind::App] {
        let prefix = format!("{}-", kind.command());
        policies.extend(api.list_with_prefix(POLICIES_PATH, &prefix).await?);
    }
    Ok(policies)
}

fn setup_of(policy: &str) -> Option<SetupName> {
    let (command, name) = policy.split_once('-')?;
    let kind = [SetupKind::Team, SetupKind::App]
        .into_iter()
        .find(|kind| kind.command() == command)?;
    SetupName::new(kind, name).ok()
}

/// `None` if there is nothing to repair.
async fn repair_one(api: &Api, setup: &SetupName, dry_run: bool) -> Result<Option<WideRules>, TaskError> {
    let path = setup.policy_path();
    let policy = StoredPolicy::from_view(setup, &api.read(&path).await?.unwrap_or_default());
    let access = policy
        .settings::<Settings>()
        .and_then(|settings| validate(&settings.access).ok());
    let (Some(record), Some(access)) = (&policy.record, access) else {
        return Ok(None);
    };
    let (rules, mut prefixes) = kv_rules::narrowed(&policy.rules, &access);
    // A team's members can join a team with write access at any time.
    if setup.kind == SetupKind::App {
        prefixes.retain(|read| {
            access
                .iter()
                .any(|outer| outer.level == AccessLevel::Write && is_below(read, outer))
        });
    }
    if prefixes.is_empty() {
        return Ok(None);
    }
    let problem = if policy.is_edited {
        Some(format!(
            "the policy {} was edited; undo that first",
            setup.policy()
        ))
    } else if record.phase != Phase::Complete {
        Some("its last change was interrupted; finish that first".to_owned())
    } else if dry_run {
        None
    } else {
        let (text, _) = record.to_policy(setup, &rules);
        let body = json!({ "policy": text, "cas": policy.version, "cas_required": policy.requires_cas });
        api.write(&path, &body).await.err().map(|error| error.message)
    };
    Ok(Some(WideRules {
        namespace: api.namespace().to_owned(),
        kind: setup.kind.command().to_owned(),
        name: setup.name.clone(),
        prefixes,
        problem,
    }))
}
