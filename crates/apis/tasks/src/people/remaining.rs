//! The access that a person may keep, because it does not depend on their entity. It can only be found by their names.

use super::{
    directory::{self, Account},
    inquiry::{AuthMount, Inquiry},
    mappings, questions,
};
use crate::{TaskError, api::strings};
use conclave_proto::{
    kinds::AuthKind,
    reports::{ExposureKind, ExposureRow},
    tasks::people::{EARLIER_NAMES_MAX, Person, Question, RemainingAccess, RemainingKind},
};
use conclave_types::name::matches_glob;
use futures::FutureExt;
use serde_json::{Value, json};

const CERT_ROLES_MAX: usize = 200;
/// The fields of a cert role that restrict a certificate's names.
const NAME_FIELDS: [&str; 4] = [
    "allowed_common_names",
    "allowed_email_sans",
    "allowed_dns_sans",
    "allowed_uri_sans",
];

/// Also returns what may be theirs although it is not linked to them.
pub(super) async fn find(
    inquiry: &Inquiry,
    account: &Account,
) -> Result<(Vec<RemainingAccess>, Vec<Question>), TaskError> {
    use AuthKind::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
    let (mut remaining, mut open) = (Vec::new(), Vec::new());
    let is_full = |names: &Vec<String>| names.len() >= EARLIER_NAMES_MAX;
    if account.earlier_names.values().any(is_full) {
        let reason = format!("only the last {EARLIER_NAMES_MAX} of each login are kept");
        inquiry.note("Their earlier names", &reason);
    }
    for namespace in inquiry
        .namespaces_from(&inquiry.api.facts().token_namespace)
        .await?
    {
        for (person, question) in questions::namesakes(inquiry, account, &namespace).await? {
            open.push(question);
            remaining.push(namesake(person, &namespace));
        }
        let api = inquiry.api.in_namespace(&namespace);
        let selection = inquiry.select_mounts(&api, "people-mounts", &[]).await;
        for mount in inquiry
            .tolerate("Auth methods", selection)?
            .unwrap_or_default()
            .mounts
        {
            open.extend(questions::about_method(inquiry, account, &mount).await);
            match AuthKind::parse(&mount.method) {
                Some(Cert) => remaining.extend(cert_roles(inquiry, account, &mount).await?),
                Some(Ldap | Github) => {
                    remaining.extend(mappings::remaining(inquiry, account, &mount).boxed().await?)
                }
                Some(Userpass | Approle | Kubernetes | Jwt | Oidc | Aws | Token) => {}
                None => inquiry.note_unknown_kind(&mount.path, &mount.method),
            }
        }
    }
    let mut principals = questions::audited_principals(inquiry, account).await?;
    let list = questions::granted_principals(inquiry, account).await?;
    let advice = format!(
        "It has grants on {}. Remove them from every node's grants file and reload, or revoke the certificate with `conclave tls revoke`.",
        list.node
    );
    for (principal, rules) in list.grants {
        if account.certificates().all(|linked| *linked != principal) {
            let lookup = json!({ "certificate_principal": principal });
            let advice = match directory::look_up(&inquiry.api, &lookup).await {
                Ok(Some(owner)) => format!(
                    "It is linked to {}, so keep its grants while they need them. If the person who leaves has such a certificate too, revoke that one with `conclave tls revoke`.",
                    directory::describe(&owner.person)
                ),
                _ => advice.clone(),
            };
            remaining.push(item(RemainingKind::Grant, &principal, &advice));
            principals.insert(principal);
        } else if rules
            .iter()
            .flat_map(|rule| &rule.action)
            .any(|action| action == "operate")
        {
            let advice =
                format!("A sealed node cannot read links, so it still accepts this operator. {advice}");
            remaining.push(item(RemainingKind::Grant, &principal, &advice));
        }
    }
    open.extend(questions::about_principals(inquiry, account, principals).await);
    open.extend(questions::about_share_links(inquiry, account).await?);
    let facts = inquiry.api.facts();
    if facts.uses_tailnet {
        let advice = "Conclave cannot read its policy file. Remove them and their machines from the tailnet.";
        remaining.push(item(RemainingKind::External, "the tailnet", advice));
    }
    if facts.uses_decision_point {
        let advice = "It decides what their JWTs may do in the CRUD API. Remove their access there.";
        remaining.push(item(RemainingKind::External, "the policy decision point", advice));
    }
    for login in &account.person.logins {
        if directory::removed_provider(login).is_some() {
            let name = format!("{} at a removed auth method", login.name);
            let advice = "Disable their account at the provider too, or they may be able to log in again under another name, or in another namespace.";
            remaining.push(item(RemainingKind::Provider, &name, advice));
            continue;
        }
        let advice = match AuthKind::parse(&login.method) {
            Some(Oidc | Jwt) => {
                "Disable their account at the provider too, or they can log in again at another auth method or namespace that trusts it."
            }
            Some(Aws) => {
                "Only AWS can end their IAM user or their right to assume a role. Remove that, or they can log in with any other role that is bound to it."
            }
            Some(Userpass | Ldap | Github | Approle | Kubernetes | Cert | Token) | None => continue,
        };
        remaining.push(item(RemainingKind::Provider, &login.mount, advice));
    }
    Ok((remaining, open))
}

/// The applications that they signed in to with this cluster as the OIDC provider. `rows` are those of their exposure report.
pub(super) fn sign_ins(rows: &[ExposureRow]) -> impl Iterator<Item = RemainingAccess> {
    let advice = "They signed in to this application. Offboarding ends their access tokens, but only the application can end its own session.";
    let logins = rows
        .iter()
        .filter(|row| row.kind == ExposureKind::Credential && row.action == "login");
    let clients = logins.filter_map(|row| {
        row.path
            .as_ref()
            .filter(|path| path.contains("identity/oidc/client/"))
    });
    clients.map(|path| item(RemainingKind::External, path, advice))
}

/// The LDAP methods whose configuration they wrote. The audit log does not tell whether that included the bind password.
pub(super) fn bind_passwords(rows: &[ExposureRow]) -> impl Iterator<Item = RemainingAccess> {
    let advice = "They wrote its configuration, so they may know its bind password. Change that in the directory and here; `conclave auth list` shows the accessor's path.";
    let writes = rows
        .iter()
        .filter(|row| row.kind == ExposureKind::Change && row.action == "put" && row.version.is_none());
    let records = writes.filter_map(|row| {
        row.detail
            .as_deref()?
            .strip_prefix("ldap config ")?
            .split_once('/')
    });
    records.map(|(accessor, _)| {
        item(
            RemainingKind::External,
            &format!("the LDAP method {accessor}"),
            advice,
        )
    })
}

pub(super) fn item(kind: RemainingKind, name: &str, advice: &str) -> RemainingAccess {
    RemainingAccess {
        kind,
        name: name.to_owned(),
        advice: advice.to_owned(),
        person_id: None,
        namespace: None,
    }
}

/// Each first login creates an entity, so one person can have several.
fn namesake(person: Person, namespace: &str) -> RemainingAccess {
    let advice = format!(
        "If {} is the same person, link or offboard that ID too.",
        directory::describe(&person)
    );
    RemainingAccess {
        person_id: Some(person.id),
        namespace: Some(namespace.to_owned()),
        ..item(RemainingKind::Namesake, &person.name, &advice)
    }
}

async fn cert_roles(
    inquiry: &Inquiry,
    account: &Account,
    mount: &AuthMount,
) -> Result<Vec<RemainingAccess>, TaskError> {
    let (api, subject) = (
        inquiry.api.in_namespace(&mount.namespace),
        format!("The roles of {}", mount.path),
    );
    let names = inquiry
        .tolerate(&subject, api.list(&format!("{}certs", mount.path)).await)?
        .unwrap_or_default();
    if names.len() > CERT_ROLES_MAX {
        inquiry.note(&subject, &format!("only {CERT_ROLES_MAX} were examined"));
    }
    let mut remaining = Vec::new();
    for name in names.iter().take(CERT_ROLES_MAX) {
        let path = format!("{}certs/{name}", mount.path);
        let role = inquiry.tolerate(&subject, api.read(&path).await)?.flatten();
        if role.is_some_and(|role| may_accept(&role, &Vec::from_iter(account.similar_names()))) {
            let advice = "It may accept a certificate of theirs. If they have one, revoke it with `conclave tls revoke` or a CRL.";
            remaining.push(RemainingAccess {
                namespace: Some(mount.namespace.clone()),
                ..item(RemainingKind::CertRole, &path, advice)
            });
        }
    }
    Ok(remaining)
}

/// Whether a cert role allows one of these names, or restricts no name.
fn may_accept(role: &Value, names: &[String]) -> bool {
    let patterns: Vec<String> = NAME_FIELDS
        .iter()
        .flat_map(|field| strings(&role[*field]))
        .collect();
    let allows = |name: &String| {
        patterns
            .iter()
            .any(|pattern| matches_glob(&pattern.to_lowercase(), &name.to_lowercase()))
    };
    patterns.is_empty() || names.iter().any(allows)
}
