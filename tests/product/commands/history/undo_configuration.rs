//! What an undo restores of configuration, and what it refuses.

use super::{Cli, last_change, last_id, put, start, start_of_last_change, write_policy};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

fn undo_last(cli: &Cli<'_>) -> String {
    format!("undo {} --yes", last_id(cli))
}

/// Returns the group's ID.
fn write_group(cli: &Cli<'_>, name: &str, fields: &str) -> String {
    cli.succeed(&format!("api write identity/group/name/{name} {fields}"));
    let id = cli.succeed(&format!("api read identity/group/name/{name} --field id"));
    id.trim().to_owned()
}

/// Writes the policies `web`, `no-web`, `pay` and `no-pay`, and returns the field that makes a new person a group's member.
fn prepare_restrictions(admin: &Cli<'_>) -> String {
    for name in ["web", "pay"] {
        write_policy(admin, name, name);
        let denial = format!(r#"path "secret/data/{name}/key" {{ capabilities = ["deny"] }}"#);
        admin.succeed_with(&format!("policy write no-{name} -"), denial);
    }
    let id = admin.succeed("api write identity/entity name=ada --field id");
    format!("member_entity_ids={}", id.trim())
}

/// A field of each event of the last change, oldest first.
fn of_last_events(cli: &Cli<'_>, field: &str) -> Vec<serde_json::Value> {
    let change = last_change(cli);
    let events = change["events"].as_array().expect("events");
    events.iter().rev().map(|event| event[field].clone()).collect()
}

#[tokio::test]
async fn a_policy_returns_with_its_access_shown() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "web/db", "one");
    admin.succeed("auth create userpass");
    write_policy(&admin, "web", "web");
    let ada = admin.add_user("ada", "token_policies=web");
    write_policy(&admin, "web", "payroll");
    let undo = undo_last(&admin);
    write_policy(&admin, "web", "other");
    admin.expect(&undo, 5, &[&last_id(&admin)]);
    admin.succeed(&undo_last(&admin));

    let auditor = admin.with_rules("auditor", &[("sys/policies/acl/web", "read")]);
    auditor.expect(&undo, 4, &["update on sys/policies/acl/web"]);
    admin.expect(&undo, 0, &["+ path \"secret/data/web/*\"", "would gain", "ada"]);
    assert_eq!(ada.succeed("get web/db"), "one");
    admin.succeed("policy delete web --yes");
    admin.expect(&undo_last(&admin), 0, &["create it again"]);
    assert_eq!(ada.succeed("get web/db"), "one");
}

#[tokio::test]
async fn members_return_unless_they_were_offboarded() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create userpass");
    let entity_id = |name: &str| {
        admin.add_user(name, "").json("api read auth/token/lookup-self")["data"]["entity_id"].take()
    };
    let [ada, _, _] = ["ada", "bob", "eve"].map(entity_id);
    let members = || admin.json("api read identity/group/name/ops")["data"]["member_entity_ids"].take();
    admin.succeed("group create ops --policy web --member user:ada --member user:bob");
    admin.succeed("group update ops --remove-member user:ada --remove-member user:bob --add-member user:eve");
    let undo = undo_last(&admin);
    admin.succeed("user offboard bob --yes");
    admin.expect(&undo_last(&admin), 1, &["disabled or offboarded person"]);
    admin.expect(&undo, 1, &["Changed 1 object", "does not become a member again"]);
    assert_eq!(members(), json!([ada]));

    admin.succeed("group delete ops --yes");
    let undo = undo_last(&admin);
    admin.expect(&undo, 0, &["new ID"]);
    assert_eq!(members(), json!([ada]));
    admin.expect(&undo, 0, &["nothing to undo"]);
}

#[tokio::test]
async fn credentials_and_mounts_are_not_revived() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create userpass");
    admin.expect(&undo_last(&admin), 1, &["no mount"]);
    admin.succeed("mount create old");
    admin.succeed("mount move old new --yes");
    admin.expect(
        &undo_last(&admin),
        1,
        &["`conclave mount move kv_", " old --namespace root`"],
    );
    admin.add_user("ada", "token_policies=web");
    admin.succeed_with(
        "api write auth/userpass/users/ada password=- token_policies=other",
        "another password",
    );
    admin.expect(&undo_last(&admin), 1, &["never restores its password"]);
    assert_eq!(
        admin.json("api read auth/userpass/users/ada")["data"]["token_policies"],
        json!(["web"])
    );
    admin.succeed("api delete auth/userpass/users/ada --yes");
    admin.expect(&undo_last(&admin), 1, &["revives no deleted"]);
    admin.expect("api read auth/userpass/users/ada", 3, &[]);

    admin.succeed("app create shop --approle --read app/");
    admin.succeed("app delete shop --yes");
    admin.expect(
        &undo_last(&admin),
        1,
        &["revives no deleted", "`conclave app` manages it"],
    );
    admin.expect("policy show app-shop", 3, &[]);
}

#[tokio::test]
async fn a_task_is_undone_whole_or_not_at_all() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create userpass");
    admin.add_user("ada", "");
    // This user has no entity until they join the team.
    admin.succeed_with("api write auth/userpass/users/bob password=-", "a long password");
    admin.succeed("team create web --read web/ --user ada");
    let team = admin.json("team show web");
    admin.succeed("team update web --write payroll/ --user bob");
    let (undo, time) = (undo_last(&admin), start_of_last_change(&admin));
    admin.expect(
        &format!("undo --to {time} --kind policy --yes"),
        1,
        &["`conclave team` manages it"],
    );
    admin.expect(&undo, 0, &["Changed 2 objects", "grants nothing"]);
    assert_eq!(admin.json("team show web"), team);

    admin.succeed("team delete web --yes");
    admin.expect(&undo_last(&admin), 0, &["would gain"]);
    assert_eq!(admin.json("team show web"), team);
}

#[tokio::test]
async fn the_earlier_changes_of_a_restored_team_are_undone() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create userpass");
    put(&admin, "web/db", "one");
    let [ada, bob] = ["ada", "bob"].map(|name| admin.add_user(name, ""));
    admin.succeed("team create web --read web/ --user ada");
    let undo_creation = undo_last(&admin);
    admin.succeed("team update web --user bob");
    let undo_update = undo_last(&admin);
    for _ in 0..2 {
        admin.succeed("team delete web --yes");
        admin.succeed(&undo_last(&admin));
    }
    admin.succeed(&undo_update);
    bob.expect("get web/db", 4, &[]);
    assert_eq!(ada.succeed("get web/db"), "one");
    admin.expect(&undo_creation, 0, &["Changed 2 objects"]);
    admin.expect("group show team-web", 3, &[]);

    // No undo connects this group with the first one.
    admin.succeed("team create web --read web/ --user ada");
    admin.expect(&undo_creation, 1, &["`conclave team` manages it"]);
    assert_eq!(ada.succeed("get web/db"), "one");
}

#[tokio::test]
async fn a_restored_group_returns_to_a_time_and_a_namesake_stays() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let ada = prepare_restrictions(&admin);
    write_group(&admin, "ops", &format!("policies=web {ada}"));
    admin.succeed("api delete identity/group/name/ops --yes");
    let time = start_of_last_change(&admin);
    let undo = format!("undo --to {time} --kind group --name ops --delete-new --yes");
    let policies = || admin.json("api read identity/group/name/ops")["data"]["policies"].take();
    admin.succeed(&undo_last(&admin));
    write_group(&admin, "ops", "policies=pay");
    admin.expect(&undo, 0, &["group ops: change it back"]);
    assert_eq!(policies(), json!(["web"]));

    admin.succeed("api delete identity/group/name/ops --yes");
    write_group(&admin, "ops", "policies=pay");
    admin.expect(&undo, 1, &["another group has its name now"]);
    assert_eq!(policies(), json!(["pay"]));
}

#[tokio::test]
async fn the_settings_of_a_kv_mount_have_a_history_and_return() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("api write sys/mounts/team type=kv-v2");
    for mount in ["team", "secret"] {
        let read = format!("api read {mount}/config");
        admin.succeed(&format!("api write {mount}/config delete_version_after=90m"));
        let settings = admin.json(&read)["data"].take();
        admin.succeed(&format!(
            "api write {mount}/config max_versions=1 delete_version_after=1h"
        ));
        admin.expect(&format!("mount history {mount}"), 0, &["max_versions", "3600s"]);
        let entries = format!("--json audit list --mount {mount} --action configure");
        admin.expect(&entries, 0, &["delete_version_after, max_versions changed"]);
        admin.succeed(&undo_last(&admin));
        assert_eq!(admin.json(&read)["data"], settings);
    }
}

#[tokio::test]
async fn access_that_is_not_evaluated_is_reported_as_unknown() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create approle");
    admin.succeed("api write auth/approle/role/web token_policies=web");
    admin.succeed("api write auth/approle/role/web secret_id_bound_cidrs=10.0.0.0/8");
    admin.expect(&undo_last(&admin), 0, &["Unknown: Whom the fields of role web"]);
    write_policy(&admin, "direct", "web");
    write_policy(&admin, "direct", "other");
    let unknown = "Unknown: The effect on tokens that have policy direct directly";
    admin.expect(&undo_last(&admin), 0, &[unknown]);
}

#[tokio::test]
async fn a_deleted_group_returns_to_its_parent() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "web/db", "one");
    put(&admin, "web/key", "one");
    write_policy(&admin, "web", "web");
    admin.succeed_with(
        "policy write no-key -",
        r#"path "secret/data/web/key" { capabilities = ["deny"] }"#,
    );
    admin.succeed("auth create userpass");
    let gil = admin.add_user("gil", "");
    admin.succeed("group create child --policy web --member user:gil");
    for (parent, child, policy) in [("middle", "child", "default"), ("top", "middle", "no-key")] {
        let id = admin.succeed(&format!("api read identity/group/name/{child} --field id"));
        let fields = format!("policies={policy} member_group_ids={}", id.trim());
        admin.succeed(&format!("api write identity/group/name/{parent} {fields}"));
    }
    let assert_restored = |undo: &str| {
        gil.expect("get web/db", 4, &[]);
        admin.expect(undo, 0, &["new ID", "+ member group"]);
        assert_eq!(gil.succeed("get web/db"), "one");
        gil.expect("get web/key", 4, &[]);
        admin.expect(undo, 0, &["nothing to undo"]);
    };
    admin.succeed("api delete identity/group/name/child --yes");
    let undo = undo_last(&admin);
    admin.expect(
        &format!("{undo} --kind group --name child"),
        1,
        &["not return to group middle"],
    );
    assert_restored(&undo);

    admin.succeed("api delete identity/group/name/child --yes");
    let time = start_of_last_change(&admin);
    admin.succeed("api delete identity/group/name/middle --yes");
    assert_restored(&format!("undo --to {time} --kind group --yes"));
}

#[tokio::test]
async fn a_deleted_group_stays_deleted_if_a_parent_is_hidden() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let create = |name: &str, fields: &str| write_group(&admin, name, fields);
    let child_id = create("web-child", "policies=web");
    let parent_id = create("parent", &format!("policies=no-key member_group_ids={child_id}"));
    create("web-alone", "policies=web");
    let (own_groups, parent_path) = (
        ("identity/group/name/web-*", "read update"),
        format!("identity/group/id/{parent_id}"),
    );
    let lead = admin.with_rules("lead", &[own_groups]);
    let owner = admin.with_rules("owner", &[own_groups, (parent_path.as_str(), "read update")]);

    admin.succeed("api delete identity/group/name/web-child --yes");
    let undo_child = undo_last(&admin);
    admin.succeed("api delete identity/group/name/web-alone --yes");
    lead.expect(&undo_last(&admin), 0, &["Changed 1 object"]);
    lead.expect(&undo_child, 1, &[&format!("read and update on {parent_path}")]);
    let auditor = admin.with_rules("auditor", &[own_groups, ("sys/conclave/audit", "read")]);
    let denial = format!("nothing was changed, because your policies lack read on {parent_path}");
    auditor.expect(&undo_child, 4, &[&denial]);
    admin.expect("api read identity/group/name/web-child", 3, &[]);

    owner.expect(&undo_child, 0, &["Changed 2 objects"]);
    let child = admin.json("api read identity/group/name/web-child");
    assert_eq!(child["data"]["parent_group_ids"], json!([parent_id]));
}

#[tokio::test]
async fn the_write_that_restores_a_group_spares_a_namesake() {
    const BY_NAME: &str = "identity/group/name/web";
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let write = |if_id: &str, policy: &str| json!({"if_id": if_id, "name": "web", "policies": [policy]});
    root.post(BY_NAME, write("deleted", "old")).await.expect(400);
    let group = root.post(BY_NAME, write("", "new")).await.expect(200).json();
    let id = group["data"]["id"].as_str().expect("an ID");
    let by_id = format!("identity/group/id/{id}");
    for path in ["identity/group", BY_NAME, by_id.as_str()] {
        root.post(path, write(id, "new")).await.expect(204);
        for if_id in ["", "deleted"] {
            root.post(path, write(if_id, "old")).await.expect(400);
        }
        let group = root.get(BY_NAME).await.expect(200).json();
        assert_eq!(group["data"]["policies"], json!(["new"]), "{path}");
    }
}

#[tokio::test]
async fn a_group_that_is_deleted_again_never_leaves_its_parent_first() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let ada = prepare_restrictions(&admin);
    let id = write_group(&admin, "kid", &format!("policies=web {ada}"));
    write_group(&admin, "all", &format!("policies=no-web member_group_ids={id}"));
    admin.succeed("api delete identity/group/name/kid --yes");
    admin.succeed(&undo_last(&admin));
    let printed = admin.expect(&undo_last(&admin), 0, &["would lose", "Changed 2 objects"]);
    assert!(!printed.contains("would gain"), "{printed}");
    let request_ids = of_last_events(&admin, "request_id");
    assert_eq!(request_ids, vec![request_ids[0].clone(); 2]);
}

#[tokio::test]
async fn no_step_lifts_a_restriction_early() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let (ada, nobody) = (prepare_restrictions(&admin), "member_entity_ids=");
    let ada = ada.as_str();
    let lead = admin.with_rules("lead", &[("identity/*", "read update list")]);
    let narrow = r#"path "secret/data/web/key" { capabilities = ["list"] }"#;
    admin.succeed_with("policy write narrow -", narrow);
    for (name, policies) in [
        ("a", "no-web"),
        ("b", "narrow"),
        ("c", "web"),
        ("d", "no-web"),
        ("e", "pay"),
        ("f", "web,no-pay"),
        ("g", "pay,no-web"),
    ] {
        write_group(&admin, name, &format!("policies={policies}"));
    }
    let change = |writes: [(&str, &str); 2]| {
        write_group(&admin, writes[0].0, writes[0].1);
        let time = start_of_last_change(&admin);
        write_group(&admin, writes[1].0, writes[1].1);
        format!("undo --to {time} --kind group --yes")
    };
    let assert_order = |writes: [(&str, &str); 2], subjects: [&str; 2]| {
        admin.succeed(&change(writes));
        assert_eq!(of_last_events(&admin, "subject"), subjects);
    };
    assert_order([("a", ada), ("c", ada)], ["group c", "group a"]);
    assert_order([("b", ada), ("c", ada)], ["group c", "group b"]);
    assert_order([("c", ada), ("e", ada)], ["group c", "group e"]);

    // Each of these denies something that the other allows.
    let undo = change([("f", ada), ("g", ada)]);
    let id = last_id(&admin);
    admin.expect(&undo, 5, &["nothing was changed", "Make the changes yourself"]);
    let plan = ["group f: change it back", "Make the changes yourself"];
    admin.expect(&format!("{undo} --dry-run"), 5, &plan);
    lead.expect(&undo, 5, &["nothing was changed", "sys/policies/acl/no-pay"]);
    assert_eq!(last_id(&admin), id);
    for name in ["f", "g"] {
        admin.succeed(&format!("{undo} --name {name}"));
    }

    // A token's own policies may allow what both deny.
    write_group(&admin, "d", ada);
    assert_order([("a", ada), ("d", nobody)], ["group d", "group a"]);
}

#[tokio::test]
async fn only_a_group_that_an_undo_created_succeeds_a_deleted_one() {
    const REJECTION: &str = "not everything can be undone: group kid: another group has its name now";
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let ada = prepare_restrictions(&admin);
    let id = write_group(&admin, "kid", &format!("policies=web {ada}"));
    write_group(&admin, "all", &format!("policies=no-web member_group_ids={id}"));
    admin.succeed("api delete identity/group/name/kid --yes");
    let undo = undo_last(&admin);
    write_group(&admin, "kid", "policies=web");
    admin.expect(&undo, 1, &[REJECTION, "that group was deleted"]);

    // This leaves what an interrupted undo does.
    admin.succeed("api delete identity/group/name/kid --yes");
    admin.succeed(&undo_last(&admin));
    let id = admin.succeed("api read identity/group/name/kid --field id");
    write_group(
        &admin,
        "hr",
        &format!("policies=pay member_group_ids={}", id.trim()),
    );
    admin.expect(&undo, 1, &[REJECTION]);
    admin.succeed("api delete identity/group/name/hr --yes");
    admin.expect(&undo, 0, &["group kid: add its members", "Changed 2 objects"]);
}

#[tokio::test]
async fn no_step_exposes_anything_to_a_token_with_its_own_policies() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let ada = prepare_restrictions(&admin);
    let write = |name: &str, rules: &[(&str, &str)]| {
        let rules = rules.iter().map(|(path, capability)| {
            format!("path \"secret/data/{path}\" {{ capabilities = [\"{capability}\"] }}\n")
        });
        admin.succeed_with(&format!("policy write {name} -"), String::from_iter(rules));
    };
    let undo_since = |time: &str| format!("undo --to {time} --kind configuration --delete-new --yes");

    write("a", &[("web/key", "deny")]);
    let undo = undo_since(&start_of_last_change(&admin));
    write("b", &[("web/*", "read")]);
    admin.succeed(&undo);
    assert_eq!(of_last_events(&admin, "subject"), ["policy b", "policy a"]);

    // Ada's token may have the policy directly.
    write_group(&admin, "g", "policies=no-web");
    write("c", &[("web/*", "read")]);
    let undo = undo_since(&start_of_last_change(&admin));
    write_group(&admin, "g", &ada);
    admin.succeed(&undo);
    assert_eq!(of_last_events(&admin, "subject"), ["policy c", "group g"]);

    // Each of these denies something that the other allows.
    write("d", &[("web/*", "read"), ("pay/key", "deny")]);
    let undo = undo_since(&start_of_last_change(&admin));
    write("e", &[("pay/*", "read"), ("web/key", "deny")]);
    admin.expect(&undo, 0, &["interim text", "Changed 2 objects"]);
    let subjects = ["policy d", "policy e", "policy d", "policy e"];
    assert_eq!(of_last_events(&admin, "subject"), subjects);
    admin.expect("policy show d", 3, &[]);
}

#[tokio::test]
async fn a_printed_name_selects_a_person_and_a_recreated_group_is_listed() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create userpass");
    admin.add_user("mal", "");
    let found = admin.json("api list identity/entity/id");
    let id = found["data"]["keys"][0].as_str().expect("an entity");
    admin.succeed(&format!("api write identity/entity/id/{id} policies=web"));
    let undo = format!("undo --to {} --name mal --yes", start_of_last_change(&admin));
    let history = admin.succeed("user history mal");
    assert_eq!(history.matches("policy web added").count(), 1, "{history}");
    admin.expect(&format!("{undo} --kind user"), 1, &["--kind person"]);
    admin.expect(&format!("{undo} --kind person"), 0, &["Changed 1 object"]);

    admin.succeed("group create ops");
    let undo_creation = undo_last(&admin);
    admin.succeed("group delete ops --yes");
    admin.succeed("group create ops");
    admin.expect(&undo_creation, 1, &["another group has its name now"]);

    admin.succeed("group update ops --add-member user:mal");
    let undo = format!(
        "undo --to {} --kind user --name mal --yes",
        start_of_last_change(&admin)
    );
    admin.expect(&undo, 1, &["--kind group --name ops --namespace root`"]);
    admin.expect("user history mal", 0, &["conclave history --kind group"]);
}

#[tokio::test]
async fn a_restored_namespace_returns_to_a_time_unless_it_is_a_namesake() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let write = |directory: &str| {
        let text = format!(r#"path "{directory}/*" {{ capabilities = ["read"] }}"#);
        admin.succeed_with("policy write web - --namespace team", text);
    };
    let delete = || {
        admin.succeed("namespace delete team --yes");
        admin.json("namespace deleted")["namespaces"][0]["id"].take()
    };
    let restore = |id: &serde_json::Value| {
        admin.succeed(&format!("namespace restore {}", id.as_str().expect("an ID")));
    };
    let undo_since = |time: &str| format!("undo --to {time} --kind policy --namespace team --yes");
    admin.succeed("namespace create team");
    write("good");
    write("bad");
    let undo = undo_since(&start_of_last_change(&admin));
    restore(&delete());
    admin.expect(&undo, 0, &["Changed 1 object"]);
    admin.expect("policy show web --namespace team", 0, &["good/*"]);

    let original = delete();
    admin.succeed("namespace create team");
    let namesake = delete();
    restore(&original);
    admin.expect(&undo, 0, &["nothing to undo"]);

    // The namesake was deleted before this time.
    delete();
    let later_undo = undo_since(&start_of_last_change(&admin));
    restore(&original);
    admin.expect(&later_undo, 0, &["nothing to undo"]);

    delete();
    restore(&namesake);
    for undo in [undo, later_undo] {
        admin.expect(&undo, 1, &["may be another"]);
    }
}

#[tokio::test]
async fn an_undo_of_a_user_fails_until_their_memberships_are_back() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create userpass");
    for name in ["ada", "bob"] {
        admin.add_user(name, "");
    }
    admin.succeed("group create ops --policy web --member user:ada --member user:bob");
    let members = || admin.json("api read identity/group/name/ops")["data"]["member_entity_ids"].take();
    let earlier_members = members();
    admin.succeed("api write auth/userpass/users/ada token_policies=other");
    let time = start_of_last_change(&admin);
    admin.succeed("group update ops --remove-member user:ada");
    let undo = format!("undo --to {time} --kind user --yes");
    let remedy = format!("undo --to {time} --kind group --name ops --namespace root");
    let advice = format!("`conclave {remedy}`");

    admin.expect(&format!("{undo} --name bob"), 0, &["nothing to undo"]);
    admin.expect(&format!("{undo} --name ada"), 1, &["Changed 1 object", &advice]);
    admin.expect(&undo, 1, &["membership of ada", &advice]);
    assert_ne!(members(), earlier_members);
    admin.succeed(&format!("{remedy} --yes"));
    assert_eq!(members(), earlier_members);
    admin.expect(&undo, 0, &["nothing to undo"]);
}
