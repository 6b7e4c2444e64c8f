//! The comparison of permissions, on a small namespace whose copy is changed in one way per test.

use super::{Finding, Verdict, permissions};
use crate::snapshot::{Gap, Mount, Namespace};
use conclave_vault_policy::{DEFAULT, TemplateOptions};
use serde_json::{Value, from_value, json};

fn rule(path: &str, capability: &str) -> String {
    format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}\n")
}

/// A namespace whose accessors end in `server`.
fn namespace(server: &str) -> Namespace {
    let mount = |engine: &str, roles: Value| {
        let mount = Mount {
            engine: engine.to_owned(),
            accessor: format!("auth_{engine}_{server}"),
            roles: from_value(roles).unwrap(),
            ..Mount::default()
        };
        (engine.to_owned(), mount)
    };
    let own = |engine: &str| {
        rule(
            &format!("own/{{{{identity.entity.aliases.auth_{engine}_{server}.name}}}}/*"),
            "read",
        )
    };
    let alias = |engine: &str, name: &str| json!({"id": name, "name": name, "mount_accessor": format!("auth_{engine}_{server}")});
    Namespace {
        auth_mounts: [
            mount("approle", json!({"batch": {"role_id": "id-4711", "token_policies": ["own"]}})),
            mount("jwt", json!({"staff": {"token_policies": ["own"]}})),
            mount("token", json!({"ci": {"allowed_policies_glob": ["ci-*"]}})),
            mount("userpass", json!({"ada": {"token_policies": ["read"]}, "bob": {}})),
        ]
        .into(),
        policies: from_value(json!({
            "default": DEFAULT, "own": own("approle") + &own("jwt"),
            "read": rule("kv/*", "read"), "no-pay": rule("kv/pay/*", "deny"),
        }))
        .unwrap(),
        entities: from_value(json!({"e1": {"id": "e1", "name": "ada", "aliases": [alias("userpass", "Ada")]}})).unwrap(),
        groups: from_value(json!({
            "g1": {"id": "g1", "name": "team", "member_entity_ids": ["e1"]},
            "g2": {"id": "g2", "name": "restricted", "policies": ["no-pay"], "member_group_ids": ["g1", "g3"]},
            "g3": {"id": "g3", "name": "guests", "type": "external", "alias": alias("jwt", "guests")},
            "g4": {"id": "g4", "name": "readers", "type": "external", "policies": ["read"], "alias": alias("jwt", "readers")},
        }))
        .unwrap(),
        ..Namespace::default()
    }
}

/// The findings of the roles that are not the same after `change` has modified the source and the destination.
fn findings(change: impl FnOnce(&mut Namespace, &mut Namespace)) -> Vec<(String, Finding)> {
    let (mut source, mut destination) = (namespace("old"), namespace("new"));
    change(&mut source, &mut destination);
    let roles = permissions(&source, &destination).roles;
    assert_eq!(roles.len(), 5);
    let roles = roles.into_iter().map(|((_, name), finding)| (name, finding));
    roles
        .filter(|(_, finding)| finding.verdict != Verdict::Same)
        .collect()
}

fn verdicts(change: impl FnOnce(&mut Namespace, &mut Namespace)) -> String {
    let verdicts = findings(change)
        .into_iter()
        .map(|(name, finding)| format!("{name} {:?}", finding.verdict));
    verdicts.collect::<Vec<_>>().join(", ")
}

#[test]
fn a_copy_with_rewritten_accessors_is_the_same() {
    assert_eq!(verdicts(|_, _| {}), "");
    let comparison = permissions(&namespace("old"), &namespace("new"));
    assert_eq!(comparison.entities["e1"].policies, ["no-pay"]);
    let ada = &comparison.roles[&("userpass".to_owned(), "ada".to_owned())];
    assert_eq!(ada.policies, ["default", "no-pay", "read"]);
}

#[test]
fn a_stale_accessor_loses_access_and_the_role_id_is_not_shown() {
    let findings = findings(|source, destination| destination.policies = source.policies.clone());
    assert_eq!(findings.len(), 2);
    assert_eq!(findings[0].1.verdict, Verdict::Narrower);
    assert_eq!(findings[0].1.differences[0].path, "own/ROLE_ID/…");
    assert!(!format!("{findings:?}").contains("4711"));
}

#[test]
fn a_deny_of_a_parent_group_matters_together_with_a_role_or_another_group() {
    let findings = findings(|_, destination| drop(destination.groups.remove("g2")));
    let details: Vec<&str> = findings
        .iter()
        .map(|(_, finding)| finding.detail.as_str())
        .collect();
    assert_eq!(
        details,
        [
            "a first login with external group guests and external group readers gains read on kv/pay/…: policy no-pay \
             is attached only at the source",
            "it gains read on kv/pay/…: policy no-pay is attached only at the source",
        ]
    );
}

#[test]
fn an_entity_that_is_disabled_at_the_source_must_be_disabled_here() {
    let disable = |namespace: &mut Namespace| namespace.entities.get_mut("e1").unwrap().disabled = true;
    assert_eq!(verdicts(|source, _| disable(source)), "ada Wider");
    assert_eq!(verdicts(|_, destination| disable(destination)), "ada Narrower");
    let missing = verdicts(|source, destination| {
        disable(source);
        destination.entities.clear();
    });
    assert_eq!(missing, "ada Wider");
}

#[test]
fn an_entity_that_only_conclave_has_matters_if_it_has_policies() {
    let add = |destination: &mut Namespace, policies: Value| {
        let alias = json!({"id": "a", "name": "eve", "mount_accessor": "auth_jwt_new"});
        let entity = json!({"id": "e2", "name": "entity_1", "aliases": [alias], "policies": policies});
        destination
            .entities
            .insert("e2".to_owned(), from_value(entity).unwrap());
    };
    assert_eq!(verdicts(|_, destination| add(destination, json!([]))), "");
    assert_eq!(
        verdicts(|_, destination| add(destination, json!(["read"]))),
        "staff Wider"
    );
}

#[test]
fn a_policy_that_only_conclave_has_widens_a_token_role_that_can_select_it() {
    let add = |name: &str| verdicts(|_, new| drop(new.policies.insert(name.to_owned(), rule("*", "read"))));
    assert_eq!(add("ci-admin"), "ci Wider");
    assert_eq!(add("admin"), "");
}

#[test]
fn a_lost_deny_is_tried_with_the_template_value_that_it_names() {
    let lost = verdicts(|source, _| *source.policies.get_mut("own").unwrap() += &rule("own/admin/*", "deny"));
    assert_eq!(lost, "staff Wider");
}

#[test]
fn a_template_value_with_a_slash_needs_the_same_option_on_both_servers() {
    let narrower = verdicts(|source, destination| {
        let options = TemplateOptions {
            slashes: true,
            wildcards: false,
        };
        source.template_options.insert("own".to_owned(), options);
        for namespace in [source, destination] {
            let role = namespace
                .auth_mounts
                .get_mut("approle")
                .unwrap()
                .roles
                .get_mut("batch");
            role.unwrap().insert("role_id".to_owned(), json!("a/b"));
        }
    });
    assert_eq!(narrower, "batch Narrower");
}

#[test]
fn the_same_text_can_allow_a_list_that_vault_denies() {
    let with_version = |version: &str| {
        verdicts(|source, destination| {
            version.clone_into(&mut source.server_version);
            for namespace in [source, destination] {
                *namespace.policies.get_mut("read").unwrap() += &rule("kv/app/*", "list");
                namespace.secret_mounts.insert("kv".to_owned(), Mount::default());
            }
        })
    };
    assert_eq!(with_version("2.0.1"), "staff Wider, ada Wider");
    assert_eq!(with_version("0.0"), "staff Wider, ada Wider");
    assert_eq!(with_version("2.6.2"), "");
}

#[test]
fn what_cannot_be_read_or_parsed_is_not_assumed_to_be_harmless() {
    let hidden = verdicts(|source, destination| {
        source.policies.remove("no-pay");
        destination.policies.remove("no-pay");
        source.gaps.insert(Gap::Policy("no-pay".to_owned()));
    });
    assert_eq!(hidden, "staff Unverifiable, ada Unverifiable");
    let unparsable =
        verdicts(|source, _| *source.policies.get_mut("own").unwrap() += "path \"a\" { control_group = {} }");
    assert_eq!(unparsable, "batch Unverifiable, staff Unverifiable");
    assert_eq!(findings(|source, _| source.gaps.extend([Gap::Groups])).len(), 5);
}
