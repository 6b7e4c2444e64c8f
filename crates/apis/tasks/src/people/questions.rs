//! What may be a person's although it is not linked to them. A similar name proves nothing, so an administrator decides.

use super::{
    activity,
    certificates::full_path,
    directory::{self, Account, FORMER_MARK},
    inquiry::{AuthMount, Inquiry},
    links::is_certificate,
    tokens::Holder,
};
use crate::TaskError;
use conclave_proto::{
    audit_search::AuditSelection,
    kinds::AuthKind,
    tasks::{
        APP_KEY,
        people::{Person, Question, QuestionKind},
    },
    views::GrantList,
};
use conclave_types::{shell::shell_word, time::format_time_ms};
use conclave_vault_client::objects::Role;
use serde_json::json;
use std::collections::BTreeSet;

/// Each takes one request.
const ROLES_MAX: usize = 200;
const CERTIFICATE_NAMES_MAX: usize = 20;
const REDEMPTIONS_MAX: usize = 1_000;

/// The other enabled people of a namespace who share an account's ID, a name or the local part of an address with them, each
/// with its question.
pub(super) async fn namesakes(
    inquiry: &Inquiry,
    account: &Account,
    namespace: &str,
) -> Result<Vec<(Person, Question)>, TaskError> {
    const SUBJECT: &str = "Their other logins";
    let (api, names) = (inquiry.api.in_namespace(namespace), account.similar_names());
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let exact_names = Vec::from_iter(names.iter().cloned());
    let local_names = names.iter().filter(|name| !name.contains('@'));
    let mut starts = Vec::from_iter(local_names.map(|name| format!("{name}@")));
    // An account that is deleted and created again has a new ID at its provider, and so a new entity.
    starts.extend(names.iter().map(|name| format!("{name}{FORMER_MARK}")));
    let candidates = directory::with_names(inquiry, &api, &exact_names, &starts).await;
    let candidates = inquiry.tolerate(SUBJECT, candidates)?;
    let mut people = candidates.map(|candidates| candidates.people).unwrap_or_default();
    // Those with the same name come first.
    people.sort_by_cached_key(|person| !names.iter().any(|name| person.matches(name, true)));
    let renamed = account.with_same_id(&api).await;
    let renamed = inquiry.tolerate(SUBJECT, renamed)?.unwrap_or_default();
    let renamed = renamed.into_iter().map(|person| (person, "their account's ID"));
    let mut seen_ids = BTreeSet::from_iter(account.entity_ids.iter().chain([&account.person.id]).cloned());
    let people = renamed.chain(people.into_iter().map(|person| (person, "a similar name")));
    let people = people.filter(|(person, _)| !person.is_disabled && seen_ids.insert(person.id.clone()));
    let with_question = |(person, evidence): (Person, &str)| {
        let (name, logins) = (&person.name, directory::distinguish(&person));
        let question = Question {
            id: person.id.clone(),
            kind: QuestionKind::Person,
            namespace: namespace.to_owned(),
            description: format!("{name} ({logins}) has {evidence}"),
        };
        (person, question)
    };
    Ok(people.map(with_question).collect())
}

/// The principals with grants on this node that are linked to them or have a similar name.
pub(super) async fn granted_principals(inquiry: &Inquiry, account: &Account) -> Result<GrantList, TaskError> {
    const SUBJECT: &str = "Grants of client certificates";
    if !inquiry.can_operate(SUBJECT) {
        return Ok(GrantList::default());
    }
    let list = inquiry.tolerate(SUBJECT, inquiry.api.native_get::<GrantList>("grants").await)?;
    let (mut list, names) = (list.unwrap_or_default(), account.similar_names());
    list.grants.retain(|principal, rules| {
        !rules.is_empty()
            && (is_similar(principal, &names) || account.person.certificate_principals.contains(principal))
    });
    Ok(list)
}

fn is_similar(principal: &str, names: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
    let lowercase = principal.to_lowercase();
    let (kind, name) = lowercase.split_once(':').unwrap_or_default();
    // A URI usually ends in its holder's name.
    let parts = [Some(name), name.rsplit('/').next(), name.split('@').next()];
    let mut names = names.into_iter().map(|name| name.as_ref().to_lowercase());
    directory::PERSONAL_KINDS.contains(&kind) && names.any(|name| parts.contains(&Some(&name)))
}

/// The certificates with a similar name that are in the audit log. Their grants may have been removed since.
pub(super) async fn audited_principals(
    inquiry: &Inquiry,
    account: &Account,
) -> Result<BTreeSet<String>, TaskError> {
    const SUBJECT: &str = "Certificates with their name";
    let (mut names, mut principals) = (account.similar_names(), BTreeSet::new());
    names.extend(
        account
            .person
            .names
            .iter()
            .filter(|name| !name.starts_with("entity_"))
            .cloned(),
    );
    let addresses = names
        .iter()
        .filter(|name| name.contains('@'))
        .map(|name| format!("email:{name}"));
    let mut candidates = Vec::from_iter(addresses.chain(names.iter().map(|name| format!("cn:{name}"))));
    candidates.retain(|principal| is_certificate(principal) && inquiry.can_audit(SUBJECT));
    candidates.sort_by_cached_key(|principal| is_similar(principal, account.former_names()));
    if candidates.len() > CERTIFICATE_NAMES_MAX {
        inquiry.note(
            SUBJECT,
            &format!("only {CERTIFICATE_NAMES_MAX} names were searched"),
        );
    }
    for principal in candidates.into_iter().take(CERTIFICATE_NAMES_MAX) {
        let entries = activity::newest(&inquiry.api, activity::of_principal(principal.clone()), 1).await;
        if inquiry
            .tolerate(SUBJECT, entries)?
            .is_some_and(|entries| !entries.records.is_empty())
        {
            principals.insert(principal);
        }
    }
    Ok(principals)
}

/// One question for each of these principals that is not known to be linked to anyone, or that has a former name of theirs.
pub(super) async fn about_principals(
    inquiry: &Inquiry,
    account: &Account,
    principals: BTreeSet<String>,
) -> Vec<Question> {
    let mut questions = Vec::new();
    for id in principals {
        let lookup = json!({ "certificate_principal": id });
        if account.person.certificate_principals.contains(&id) {
            continue;
        }
        let is_linked = matches!(directory::look_up(&inquiry.api, &lookup).await, Ok(Some(_)));
        // A principal can pass to a successor with their name.
        if is_linked && !is_similar(&id, account.former_names()) {
            continue;
        }
        let report = format!("`conclave report exposure {}`", shell_word(&id));
        let description = match is_certificate(&id) {
            true if is_linked => format!(
                "it has their former name, but is someone else's now. If they had it too, revoke their certificate, rotate what {report} shows, and rule it out"
            ),
            true => "a client certificate with a similar name".to_owned(),
            false => format!("it has a similar name; {report} shows what it read"),
        };
        questions.push(Question {
            kind: match is_certificate(&id) {
                true => QuestionKind::Certificate,
                false => QuestionKind::Other,
            },
            id,
            namespace: String::new(),
            description,
        });
    }
    questions
}

/// `None` if they have a login there, or if it is only for applications.
pub(super) async fn about_method(
    inquiry: &Inquiry,
    account: &Account,
    mount: &AuthMount,
) -> Option<Question> {
    use AuthKind::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
    let is_open = match AuthKind::parse(&mount.method) {
        _ if account.has_login_at(&mount.accessor) => false,
        Some(Userpass | Ldap | Github | Oidc | Cert) | None => true,
        Some(Jwt | Aws) => !matches!(has_only_applications(inquiry, mount).await, Ok(true)),
        Some(Approle | Kubernetes | Token) => false,
    };
    is_open.then(|| Question {
        id: full_path(&mount.namespace, &mount.path),
        kind: QuestionKind::AuthMethod,
        namespace: mount.namespace.clone(),
        description: format!(
            "they may have a login at this {} method, under any name",
            mount.method
        ),
    })
}

async fn has_only_applications(inquiry: &Inquiry, mount: &AuthMount) -> Result<bool, TaskError> {
    let (api, directory) = (
        inquiry.api.in_namespace(&mount.namespace),
        format!("{}role", mount.path),
    );
    let names = api.list(&directory).await?;
    for name in names.iter().take(ROLES_MAX) {
        let role = api.read_as::<Role>(&format!("{directory}/{name}")).await?;
        if role.is_some_and(|role| !role.alias_metadata.contains_key(APP_KEY)) {
            return Ok(false);
        }
    }
    Ok(names.len() <= ROLES_MAX)
}

/// A link is opened without a login, and its entries name no secret, so the audit log cannot tell what they received.
pub(super) async fn about_share_links(
    inquiry: &Inquiry,
    account: &Account,
) -> Result<Option<Question>, TaskError> {
    const SUBJECT: &str = "Share links that they opened";
    if !inquiry.can_audit(SUBJECT) {
        return Ok(None);
    }
    let (mut selection, holder) = (AuditSelection::default(), Holder::of_account(account));
    (selection.actions, selection.outcome) = (vec!["redeem".to_owned()], Some("done".to_owned()));
    let entries = activity::newest(&inquiry.api, selection, REDEMPTIONS_MAX).await;
    let Some(entries) = inquiry.tolerate(SUBJECT, entries)? else {
        return Ok(None);
    };
    let last_opening = entries.records.iter().find(|record| {
        let is_by_another = record
            .identity
            .as_ref()
            .is_some_and(|caller| caller.entity_id.is_some() && !holder.is(caller));
        !is_by_another
            && record
                .entry
                .detail
                .as_ref()
                .is_some_and(|detail| detail.starts_with("wrapped answer "))
    });
    let evidence =
        last_opening.map(|record| format!("the last was opened at {}", format_time_ms(record.entry.time_ms)));
    Ok(evidence.or(entries.gap).map(|evidence| Question {
        id: "share-links".to_owned(),
        kind: QuestionKind::ShareLinks,
        namespace: String::new(),
        description: format!("share links and other wrapped values need no login, so rotate any that were sent to them; {evidence}"),
    }))
}
