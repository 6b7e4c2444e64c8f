//! What an undo restores of secrets, and what it refuses.

use super::{Cli, follow_advice, last_change, last_id, put, start, start_of_last_change};
use conclave_client::KeyedClient;
use conclave_testkit::{TestCluster, scaleway::Scaleway, vault::Vault};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

/// More than the task describes one by one.
const MANY: usize = 40;

fn import(cli: &Cli<'_>, count: usize, value: &str) -> String {
    let lines: Vec<String> = (0..count).map(|number| format!("K{number}={value}\n")).collect();
    cli.save("app.env", lines.concat());
    cli.succeed("import env app.env --prefix app/");
    last_id(cli)
}

#[tokio::test]
async fn an_import_is_undone_and_the_undo_too() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "app/K0", "old");
    let id = import(&admin, MANY, "new");
    let plan = ["app/K0: activate version 1", "app/K1: soft-delete version 1"];
    admin.expect(&format!("undo {id}"), 2, &[plan[0], plan[1], "--yes"]);
    admin.expect(&format!("undo {id} --dry-run"), 0, &plan);
    assert_eq!(admin.succeed("get app/K0"), "new");

    admin.expect(&format!("undo {id} --yes"), 0, &["Changed 40 objects"]);
    assert_eq!(admin.succeed("get app/K0"), "old");
    admin.expect("get app/K39", 3, &[]);
    let undo = last_change(&admin);
    assert_eq!(
        (&undo["title"], &undo["event_count"]),
        (&json!(format!("undo {id}")), &json!(MANY))
    );
    admin.expect(&format!("undo {id} --yes"), 0, &["nothing to undo"]);

    admin.succeed(&format!("undo {} --yes", last_id(&admin)));
    assert_eq!(
        [admin.succeed("get app/K0"), admin.succeed("get app/K39")],
        ["new", "new"]
    );

    // A secret that was soft-deleted before an import is so again afterwards.
    admin.succeed(&format!("undo {id} --yes"));
    admin.succeed(&format!("undo {} --yes", import(&admin, MANY, "newer")));
    assert_eq!(admin.succeed("get app/K0"), "old");
    admin.expect("get app/K39", 3, &[]);
}

#[tokio::test]
async fn a_later_change_stops_an_undo() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    import(&admin, 3, "old");
    let id = import(&admin, 3, "new");
    put(&admin, "app/K0", "later");
    let later_id = last_id(&admin);
    admin.succeed("secret soft-delete app/K1");
    admin.expect(
        &format!("undo {id} --yes"),
        5,
        &[&later_id, &last_id(&admin), "--skip-changed"],
    );
    assert_eq!(admin.succeed("get app/K2"), "new");

    admin.succeed(&format!("undo {id} --yes --skip-changed"));
    assert_eq!(
        [admin.succeed("get app/K0"), admin.succeed("get app/K2")],
        ["later", "old"]
    );
    admin.expect("get app/K1", 3, &[]);
    admin.expect(
        &format!("undo {id} --yes --skip-changed"),
        0,
        &["Nothing was changed"],
    );
    admin.succeed(&format!("undo {later_id} --yes"));
    admin.succeed(&format!("undo {id} --yes --skip-changed"));
    assert_eq!(admin.succeed("get app/K0"), "old");
}

#[tokio::test]
async fn a_soft_deletion_is_undone_after_the_write_that_followed_it() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for (name, values) in [
        ("app/active", &["one"][..]),
        ("app/inactive", &["one", "two"][..]),
    ] {
        values.iter().for_each(|value| put(&admin, name, value));
        admin.succeed(&format!("secret soft-delete {name} 1"));
        let undo = format!("undo {} --yes", last_id(&admin));
        put(&admin, name, "later");
        let later_id = last_id(&admin);
        admin.expect(&undo, 5, &[&later_id]);
        admin.succeed(&format!("undo {later_id} --yes"));
        admin.succeed(&undo);
        assert_eq!(admin.succeed(&format!("get {name} --version 1")), "one");
        assert_eq!(admin.succeed(&format!("get {name}")), values[values.len() - 1]);
    }
}

#[tokio::test]
async fn a_directory_returns_to_a_time_as_far_as_it_can() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for name in [
        "app/changed",
        "app/hidden",
        "app/moved",
        "app/staged",
        "app/destroyed",
        "other/a",
    ] {
        put(&admin, name, "old");
    }
    put(&admin, "app/changed", "new");
    let undo = format!("undo --to {} --prefix app/ --yes", start_of_last_change(&admin));
    for name in ["app/changed", "app/new", "other/a"] {
        put(&admin, name, "newer");
    }
    admin.succeed_with("put app/staged", "new");
    admin.succeed("secret soft-delete app/hidden");
    admin.succeed("move app/moved elsewhere --yes");
    admin.succeed("secret destroy app/destroyed --yes");

    admin.expect(
        &undo,
        1,
        &[
            "app/destroyed",
            "backup recover",
            "--delete-new",
            "Changed 4 objects",
        ],
    );
    for name in ["app/changed", "app/hidden", "app/moved", "app/staged"] {
        assert_eq!(admin.succeed(&format!("get {name}")), "old", "{name}");
    }
    admin.expect("get app/staged --version 2", 3, &[]);
    assert_eq!(
        [admin.succeed("get app/new"), admin.succeed("get other/a")],
        ["newer", "newer"]
    );
    admin.expect(&format!("{undo} --delete-new"), 1, &["Changed 1 object."]);
    admin.expect("get app/new", 3, &[]);
    admin.expect("undo --to 1h", 2, &["--prefix"]);
}

#[tokio::test]
async fn a_moved_secret_returns_to_a_time_under_any_of_its_names() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for selected in ["a", "b", "c"] {
        let [a, b, c] = ["a", "b", "c"].map(|directory| format!("{selected}/{directory}/db"));
        put(&admin, &a, "good");
        put(&admin, &a, "bad");
        let time = start_of_last_change(&admin);
        admin.succeed(&format!("move {a} {b} --yes"));
        admin.succeed(&format!("move {b} {c} --yes"));
        put(&admin, &c, "worse");
        admin.expect(
            &format!("secret history {c}"),
            0,
            &[format!("conclave secret history {b}").as_str()],
        );
        admin.succeed(&format!("undo --to {time} --prefix {selected}/{selected}/ --yes"));
        assert_eq!(admin.succeed(&format!("get {a}")), "good");
    }
}

#[tokio::test]
async fn a_selection_that_cannot_match_is_no_success() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth create approle");
    admin.succeed("auth create userpass");
    admin.succeed("api write auth/approle/role/web token_ttl=60");
    admin.succeed("namespace create replaced");
    admin.succeed("namespace create restored");
    admin.succeed("mount create team");
    put(&admin, "team//db", "one");
    put(&admin, "app/db", "one");
    put(&admin, "other/db", "one");
    let time = start_of_last_change(&admin);
    admin.succeed("mount delete team --yes");
    admin.succeed("mount create team");
    for command in [
        "namespace delete replaced --yes",
        "namespace create replaced",
        "mount create kv --namespace replaced",
        "namespace delete restored --yes",
        "namespace restore restored",
        "api delete sys/auth/userpass --yes",
        "auth create userpass",
    ] {
        admin.succeed(command);
    }
    admin.expect("undo --to 2200-01-01 --prefix app/", 5, &["in the future"]);
    for (selection, code, text) in [
        ("--prefix app/", 0, "nothing to undo since"),
        ("--kind policy --name default", 0, "nothing to undo since"),
        ("--prefix secret/app/", 1, "check the name"),
        ("--kind secret --name typo", 1, "check the name"),
        ("--kind policy --name typo", 1, "check the name"),
        ("--kind role --mount approle", 3, "auth/approle/"),
        ("--kind group --namespace typo", 3, "no such namespace"),
        ("--kind role --name web", 0, "nothing to undo since"),
        ("--kind role --name typo", 1, "check the name"),
        ("--kind user", 1, "conclave mount restore auth_userpass_"),
        (
            "--kind policy --namespace replaced",
            1,
            "conclave namespace restore",
        ),
        ("--kind policy --namespace restored", 0, "nothing to undo since"),
        ("--kind namespace --name restored", 0, "nothing to undo since"),
        ("--kind namespace --name replaced", 1, "none of its data"),
        ("--prefix gone//", 1, "conclave mount deleted"),
        ("--mount team", 1, "conclave mount restore kv_"),
    ] {
        admin.expect(&format!("undo --to {time} {selection} --yes"), code, &[text]);
    }
    for (mount, name) in [
        ("team", "team//new"),
        ("kv --namespace replaced", "replaced/kv//new"),
        ("replaced/kv", "replaced/kv//new"),
    ] {
        put(&admin, name, "kept");
        admin.expect(
            &format!("undo --to {time} --mount {mount} --delete-new --yes"),
            1,
            &[],
        );
        assert_eq!(admin.succeed(&format!("get {name}")), "kept");
    }
    // This caller sees neither replacement.
    let all = "create read update delete list";
    let member = admin.with_rules("member", &[("team/*", all), ("replaced/kv/*", all)]);
    for mount in ["team", "replaced/kv"] {
        for option in ["", " --delete-new"] {
            let undo = format!("undo --to {time} --mount {mount} --yes{option}");
            member.expect(&undo, 1, &["whether it was deleted or replaced"]);
        }
        assert_eq!(admin.succeed(&format!("get {mount}//new")), "kept");
    }
    admin.succeed("mount create unrelated");
    let time = start_of_last_change(&admin);
    let undo = |selection: &str| format!("undo --to {time} {selection} --delete-new --yes");
    member.expect(&undo("--prefix gone//"), 1, &["no mount at the path"]);
    // Neither other mounts' deletions nor a move and return make it another mount.
    put(&admin, "team//newer", "one");
    for command in ["mount delete unrelated --yes", "mount move team away --yes"] {
        admin.succeed(command);
    }
    member.expect(&undo("--mount team"), 1, &["whether it was deleted or replaced"]);
    admin.succeed("mount move away team --yes");
    member.expect(&undo("--mount team"), 0, &["Changed 1 object"]);

    // Hidden changes in other namespaces do not concern a token's own.
    admin.succeed("api write auth/approle/role/web token_ttl=90");
    let text = r#"path "*" { capabilities = ["read", "list"] }"#;
    admin.succeed_with("policy write reader - --namespace restored", text);
    let token = admin.succeed("token create --policy reader --namespace restored");
    let tenant = admin.with_token(token.trim());
    tenant.expect(&undo("--kind role --namespace restored"), 0, &["nothing to undo"]);
}

#[tokio::test]
async fn the_mount_of_a_role_can_start_with_its_namespace() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu");
    admin.succeed("auth create approle --namespace eu");
    admin.succeed("api write auth/approle/role/web token_ttl=60 --namespace eu");
    put(&admin, "app/db", "one");
    let time = start_of_last_change(&admin);
    admin.succeed("api write auth/approle/role/web token_ttl=90 --namespace eu");
    let selection = "--kind role --mount eu/auth/approle";
    admin.expect(&format!("history {selection}"), 0, &["token_ttl changed"]);
    admin.expect(
        &format!("undo --to {time} {selection} --yes"),
        0,
        &["Changed 1 object"],
    );
}

#[tokio::test]
async fn an_older_mount_that_took_the_path_stays_as_it_is() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create team");
    admin.succeed("mount create older");
    put(&admin, "older//db", "one");
    let member = admin.with_rules("member", &[("team/*", "create read update delete list")]);
    let time = start_of_last_change(&admin);
    admin.succeed("mount delete team --yes");
    admin.succeed("mount move older team --yes");
    put(&admin, "team//db", "two");
    let undo = format!("undo --to {time} --mount team --yes");
    member.expect(&undo, 1, &["whether it was deleted or replaced"]);
    admin.expect(&undo, 1, &["another mount had this path"]);
    assert_eq!(admin.succeed("get team//db"), "two");
}

#[tokio::test]
async fn the_printed_command_moves_a_swapped_mount_back() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu");
    admin.succeed("mount create a --namespace eu");
    admin.succeed("mount create b --namespace eu");
    put(&admin, "eu/a//db", "one");
    put(&admin, "eu/b//db", "other");
    let time = start_of_last_change(&admin);
    put(&admin, "eu/a//db", "two");
    for paths in ["a spare", "b a", "spare b"] {
        admin.succeed(&format!("mount move {paths} --namespace eu --yes"));
    }
    let undo = format!("undo --to {time} --mount a --namespace eu --yes");
    assert_eq!(follow_advice(&admin, &undo), 2);
    admin.succeed(&undo);
    assert_eq!(admin.succeed("get eu/a//db"), "one");
}

#[tokio::test]
async fn the_printed_commands_restore_a_replaced_mount() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu");
    admin.succeed("mount create kv --namespace eu");
    admin.succeed("auth create approle --namespace eu");
    admin.succeed("api write auth/approle/role/web token_ttl=60 --namespace eu");
    put(&admin, "eu/kv//db", "one");
    put(&admin, "app/db", "one");
    let time = start_of_last_change(&admin);
    put(&admin, "eu/kv//db", "two");
    for command in [
        "mount delete kv --yes",
        "mount create kv",
        "api delete sys/auth/approle --yes",
        "auth create approle",
    ] {
        admin.succeed(&format!("{command} --namespace eu"));
    }
    for selection in ["--mount kv", "--kind role"] {
        let undo = format!("undo --to {time} {selection} --namespace eu --yes");
        assert_eq!(follow_advice(&admin, &undo), 2);
        admin.succeed(&undo);
    }
    assert_eq!(admin.succeed("get eu/kv//db"), "one");
    admin.succeed("api read auth/approle/role/web --namespace eu");
}

#[tokio::test]
async fn the_printed_commands_restore_a_replaced_namespace() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let create = || {
        admin.succeed("namespace create eu");
        admin.succeed("namespace create eu/prod");
        admin.succeed("mount create kv --namespace eu/prod");
    };
    create();
    put(&admin, "eu/prod/kv//db", "one");
    put(&admin, "app/db", "one");
    let time = start_of_last_change(&admin);
    put(&admin, "eu/prod/kv//db", "two");
    admin.succeed("namespace delete eu/prod --yes");
    admin.succeed("namespace delete eu --yes");
    create();
    let undo = format!("undo --to {time} --kind policy --namespace eu --yes");
    assert_eq!(follow_advice(&admin, &undo), 3);
    admin.succeed(&undo);
    // The child returns after its parent, and its namesake is listed as deleted too.
    let undo = format!("undo --to {time} --mount kv --namespace eu/prod --yes");
    assert_eq!(follow_advice(&admin, &undo), 1);
    admin.succeed(&undo);
    assert_eq!(admin.succeed("get eu/prod/kv//db"), "one");
}

#[tokio::test]
async fn the_printed_command_brings_a_mount_back_to_an_empty_path() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu");
    admin.succeed("mount create kv --namespace eu");
    put(&admin, "eu/kv//db", "one");
    put(&admin, "app/db", "one");
    let time = start_of_last_change(&admin);
    for (removal, selection) in [
        ("mount move kv away --namespace eu", "--mount kv --namespace eu"),
        ("mount move kv away --namespace eu", "--mount eu/kv"),
        ("mount delete kv --namespace eu", "--mount eu/kv"),
        ("namespace delete eu", "--mount kv --namespace eu"),
        ("namespace delete eu", "--mount eu/kv"),
    ] {
        put(&admin, "eu/kv//db", "two");
        admin.succeed(&format!("{removal} --yes"));
        let undo = format!("undo --to {time} {selection} --yes");
        assert_eq!(follow_advice(&admin, &undo), 1, "{removal}");
        admin.succeed(&undo);
        assert_eq!(admin.succeed("get eu/kv//db"), "one");
    }
    admin.expect(
        &format!("undo --to {time} --mount eu/typo --yes"),
        3,
        &["no KV mount"],
    );
}

#[tokio::test]
async fn the_printed_commands_free_a_path_whose_first_segment_a_namespace_took() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for command in [
        "namespace create eu",
        "namespace create c",
        "mount create kv --namespace c",
        "namespace delete c --yes",
        "mount create a/kv",
        "mount create b/kv",
        "mount create c/kv",
        "mount create d/kv --namespace eu",
    ] {
        admin.succeed(command);
    }
    for (mount, removal, arrival) in [
        ("a/kv", "move a/kv away", "create a"),
        ("b/kv", "delete b/kv", "create b"),
        // The restored namespace has another mount at the full path.
        ("c/kv", "move c/kv away", "restore c"),
        ("eu/d/kv", "move d/kv away --namespace eu", "create eu/d"),
    ] {
        let name = format!("{mount}//db");
        put(&admin, &name, "one");
        put(&admin, "other", mount);
        let undo = format!("undo --to {} --mount {mount} --yes", start_of_last_change(&admin));
        put(&admin, &name, "two");
        admin.succeed(&format!("mount {removal} --yes"));
        admin.succeed(&format!("namespace {arrival}"));
        assert_eq!(follow_advice(&admin, &undo), 2, "{mount}");
        admin.succeed(&undo);
        assert_eq!(admin.succeed(&format!("get {name}")), "one");
    }

    // The undo of one change finds the mount at any path.
    put(&admin, "b/kv//db", "three");
    let undo = format!("undo {} --yes", last_id(&admin));
    admin.succeed("mount delete b/kv --yes");
    admin.succeed("namespace create b");
    admin.expect(&undo, 1, &["`conclave mount restore`", "with --to"]);
    admin.succeed("mount restore b/kv --to restored");
    admin.succeed(&undo);
    assert_eq!(admin.succeed("get restored//db"), "one");
}

#[tokio::test]
async fn the_printed_commands_free_a_path_of_other_kinds_of_objects() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let cases: [(&str, &[&str], usize); 6] = [
        (
            "a/kv",
            &[
                "mount move a/kv away --yes",
                "namespace create a",
                "namespace create a/child",
                "mount create kv --namespace a",
            ],
            3,
        ),
        (
            "b/kv",
            &[
                "mount delete b/kv --yes",
                "namespace create b",
                "mount create kv --namespace b",
            ],
            2,
        ),
        ("c/kv", &["mount delete c/kv --yes", "mount create c"], 2),
        (
            "d",
            &[
                "mount move d aside --yes",
                "mount create d/one",
                "mount create d/two",
            ],
            3,
        ),
        ("eu/kv", &["namespace delete eu --yes", "mount create eu/kv"], 2),
        ("us/us/kv", &["mount move us/kv away --namespace us --yes"], 1),
    ];
    for mount in ["a/kv", "b/kv", "c/kv", "d"] {
        admin.succeed(&format!("mount create {mount}"));
    }
    for (namespace, mount) in [("eu", "kv"), ("us", "us/kv")] {
        admin.succeed(&format!("namespace create {namespace}"));
        admin.succeed(&format!("mount create {mount} --namespace {namespace}"));
    }
    for (mount, changes, command_count) in cases {
        let name = format!("{mount}//db");
        put(&admin, &name, "one");
        put(&admin, "other", mount);
        let undo = format!("undo --to {} --mount {mount} --yes", start_of_last_change(&admin));
        put(&admin, &name, "two");
        for change in changes {
            admin.succeed(change);
        }
        // A context's namespace must not apply.
        admin.expect(&undo, 1, &[" --namespace "]);
        assert_eq!(follow_advice(&admin, &undo), command_count, "{mount}");
        admin.succeed(&undo);
        assert_eq!(admin.succeed(&format!("get {name}")), "one");
    }
}

#[tokio::test]
async fn a_mount_is_not_confused_with_one_whose_path_differs_in_case() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create App");
    admin.succeed("mount create app");
    put(&admin, "app//db", "one");
    put(&admin, "other", "one");
    let undo = format!("undo --to {} --mount app --yes", start_of_last_change(&admin));
    put(&admin, "app//db", "two");
    admin.succeed("mount update app --description one");
    admin.succeed("mount update App --description one");
    admin.succeed(&undo);
    assert_eq!(admin.succeed("get app//db"), "one");

    let undo = format!("undo --to {} --mount app --yes", start_of_last_change(&admin));
    admin.succeed("mount update App --description two");
    admin.succeed("mount move app away --yes");
    admin.succeed("mount create app");
    admin.succeed("mount update App --description three");
    admin.expect(&undo, 1, &["another mount had this path"]);
}

#[tokio::test]
async fn a_path_that_passed_to_another_namespace_is_not_changed() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create a/kv");
    admin.succeed("namespace create b");
    admin.succeed("mount create kv --namespace b");
    admin.succeed("mount create kept/kv");
    let all = "create read update delete list";
    let member = admin.with_rules("member", &[("a/kv/*", all), ("b/kv/*", all), ("kept/kv/*", all)]);
    put(&admin, "kept/kv//db", "one");
    put(&admin, "other", "one");
    let time = start_of_last_change(&admin);
    for command in [
        "mount move a/kv away --yes",
        "namespace create a",
        "mount create kv --namespace a",
        "namespace delete b --yes",
        "mount create b/kv",
    ] {
        admin.succeed(command);
    }
    for (mount, reason) in [("a/kv", "no longer at this path"), ("b/kv", "namespace b/")] {
        put(&admin, &format!("{mount}//db"), "new");
        let undo = format!("undo --to {time} --mount {mount} --delete-new --yes");
        admin.expect(&undo, 1, &[reason]);
        member.expect(&undo, 1, &["whether it was deleted or replaced"]);
        assert_eq!(admin.succeed(&format!("get {mount}//db")), "new");
    }
    put(&admin, "kept/kv//db", "two");
    member.succeed(&format!("undo --to {time} --mount kept/kv --yes"));
    assert_eq!(admin.succeed("get kept/kv//db"), "one");
}

#[tokio::test]
async fn roles_return_only_in_the_mounts_of_that_time() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let set_ttl = |mount: &str, ttl_s: u32| {
        admin.succeed(&format!("api write auth/{mount}/role/web token_ttl={ttl_s}"));
    };
    let ttl = |mount: &str| admin.succeed(&format!("api read auth/{mount}/role/web --field token_ttl"));
    let create = |mount: &str| admin.succeed(&format!("api write sys/auth/{mount} type=approle"));
    for mount in ["kept", "replaced", "hidden"] {
        create(mount);
        set_ttl(mount, 60);
    }
    let all = "create read update delete list";
    let member = admin.with_rules("member", &[("auth/kept/*", all), ("auth/replaced/*", all)]);
    let time = start_of_last_change(&admin);
    admin.succeed("api delete sys/auth/replaced --yes");
    create("replaced");
    set_ttl("replaced", 90);
    let undo = format!("undo --to {time} --kind role --delete-new --yes");
    for (caller, reason) in [
        (&member, "whether it was deleted or replaced"),
        (&admin, "another mount had this path"),
    ] {
        set_ttl("kept", 90);
        caller.expect(&undo, 1, &[reason]);
        assert_eq!((ttl("kept").trim(), ttl("replaced").trim()), ("60", "90"));
    }

    // A hidden change in another mount does not concern the selected one.
    set_ttl("hidden", 90);
    set_ttl("kept", 90);
    member.expect(&format!("{undo} --mount auth/kept"), 0, &["Changed 1 object"]);
}

#[tokio::test]
async fn an_undo_needs_the_permissions_for_all_its_steps() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "app/K0", "old");
    let id = import(&admin, 2, "new");
    let rules = [
        ("secret/metadata/app/*", "read"),
        ("secret/data/app/*", "read update"),
    ];
    let editor = admin.with_rules("editor", &rules);
    editor.expect(&format!("undo {id} --yes"), 4, &["nothing was changed", "app/K1"]);
    assert_eq!(admin.succeed("get app/K0"), "new");
}

#[tokio::test]
async fn a_large_plan_checks_the_permissions_on_each_secret() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let id = import(&admin, 260, "new");
    // K99 is the last name, so it is not in the first request.
    let rules = [
        ("secret/metadata/app/*", "read list"),
        ("secret/data/app/*", "read delete"),
        ("secret/data/app/K99", "read"),
    ];
    let editor = admin.with_rules("editor", &rules);
    let denial = "lack soft-delete-active on app/K99";
    editor.expect(&format!("undo {id} --yes"), 4, &["nothing was changed", denial]);
    assert_eq!(admin.succeed("get app/K0"), "new");
}

#[tokio::test]
async fn a_large_plan_lists_an_earlier_version_that_is_disabled() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (admin, scaleway) = (Cli::administrator(&cluster), Scaleway::full(&cluster).await);
    let secret = scaleway.create("db", json!({"path": "/app"})).await;
    let id = secret["id"].as_str().expect("an ID");
    scaleway.add(id, b"old").await;
    let disable = format!("secrets/{id}/versions/1/disable");
    scaleway.post(&disable, json!({})).await.expect(200);
    put(&admin, "app/db", "new");
    let time = start_of_last_change(&admin);
    import(&admin, MANY, "new");
    let undo = format!("undo --to {time} --prefix app/ --delete-new --dry-run");
    admin.expect(&undo, 1, &["app/db: version 1 is destroyed, expired or disabled"]);
}

#[tokio::test]
async fn an_undeletion_can_require_the_active_version() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let writer = KeyedClient::of_cluster(&cluster.client_as(Some(&cluster.identity("cn:writer"))));
    put(&admin, "app/db", "one");
    admin.succeed("secret soft-delete app/db");
    put(&admin, "app/db", "two");
    let undelete = async |versions: Value, cas: u32| {
        let request = json!({"secret": "app/db", "versions": versions, "cas": cas});
        let response = writer.post_once("/conclave/v1/store/undelete", &request).await;
        response.expect("a response").read::<Value>().expect("JSON")
    };
    assert_eq!(undelete(json!([]), 2).await["error"]["code"], "invalid_request");
    assert_eq!(undelete(json!([1]), 1).await["error"]["code"], "conflict");
    admin.expect("get app/db --version 1", 3, &[]);
    assert_eq!(undelete(json!([1]), 2).await["versions"], json!([1]));
}

#[tokio::test]
async fn a_certificate_executes_only_the_plan_that_it_approved() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let writer = KeyedClient::of_cluster(&cluster.client_as(Some(&cluster.identity("cn:writer"))));
    put(&admin, "app/db", "one");
    put(&admin, "app/db", "two");
    let to_ms = last_change(&admin)["time_ms"].take();
    let send = async |plan: &Value| {
        let request =
            json!({"to_ms": to_ms, "secrets": {"prefix": "app/"}, "dry_run": plan.is_null(), "plan": plan});
        let response = writer.post_once("/conclave/v1/tasks/undo", &request).await;
        response.expect("a response").read::<Value>().expect("JSON")
    };
    let approved = send(&Value::Null).await;
    put(&admin, "app/db", "three");
    assert_eq!(send(&approved["plan"]).await["error"]["code"], "conflict");
    assert_eq!(admin.succeed("get app/db"), "three");

    let approved = send(&Value::Null).await;
    assert_eq!(send(&approved["plan"]).await["is_complete"], true);
    assert_eq!(admin.succeed("get app/db"), "one");
}

#[tokio::test]
async fn a_new_secret_stays_if_the_one_that_had_its_name_cannot_return() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "app/moved", "old");
    put(&admin, "app/destroyed", "old");
    admin.succeed("move app/moved app/elsewhere --yes");
    let time = start_of_last_change(&admin);
    admin.succeed("secret destroy app/destroyed --yes");
    let names = ["app/moved", "app/destroyed"];
    names.iter().for_each(|name| put(&admin, name, "new"));
    let undo = format!("undo --to {time} --prefix app/ --delete-new --yes");
    admin.expect(&undo, 1, &["app/moved: it stays", "app/destroyed: it stays"]);
    assert_eq!(
        names.map(|name| admin.succeed(&format!("get {name}"))),
        ["new"; 2]
    );
}

#[tokio::test]
async fn a_plan_lists_what_the_cluster_would_reject() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "app/reused", "old");
    admin.succeed("move app/reused app/moved --yes");
    let time = start_of_last_change(&admin);
    // Both secrets get a version 2.
    put(&admin, "app/moved", "new");
    put(&admin, "app/reused", "another");
    admin.succeed("secret destroy app/reused --yes");
    let undo = format!("undo --to {time} --prefix app/ --dry-run");
    admin.expect(&undo, 1, &["Cannot be undone", "same version numbers"]);

    let id = import(&admin, MANY, "new");
    admin.succeed("secret update app/K1 --protected true");
    admin.expect(&format!("undo {id} --dry-run"), 1, &["app/K1: it is protected"]);
}

#[tokio::test]
async fn plans_show_a_published_secret_as_blocked() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (admin, root) = (Cli::administrator(&cluster), Vault::root(&cluster));
    put(&admin, "app/db", "one");
    admin.succeed_with("put app/db", "staged");
    let undo = format!(
        "undo --to {} --prefix app/ --dry-run",
        start_of_last_change(&admin)
    );
    put(&admin, "other/db", "two");
    let publication_time = start_of_last_change(&admin);
    // It refuses connections, and a held role makes none.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let url = format!("postgres://a:b@{}/a", socket.local_addr().expect("an address"));
    for (path, body) in [
        ("sys/mounts/database", json!({"type": "database"})),
        (
            "database/config/a",
            json!({"plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*", "verify_connection": false}),
        ),
        (
            "database/static-roles/app",
            json!({"db_name": "a", "username": "app", "password": "a", "hold_rotation": true, "rotation_period": "1h", "publish_to": "secret/app/db"}),
        ),
    ] {
        let response = root.post(path, body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    admin.expect("move app/ new/ --dry-run", 5, &["1 blocked", "static role"]);
    admin.expect("copy other/ app/ --dry-run", 5, &["1 blocked", "static role"]);
    admin.expect(&undo, 1, &["static role"]);

    // A larger plan rests on a listing.
    import(&admin, MANY, "new");
    let published = admin.succeed("get app/db");
    let undo = format!("undo --to {publication_time} --prefix app/ --delete-new");
    admin.expect(&format!("{undo} --dry-run"), 1, &["app/db: a static role"]);
    admin.expect(&format!("{undo} --yes"), 1, &["Changed 40 objects"]);
    assert_eq!(admin.succeed("get app/db"), published);
}

#[tokio::test]
async fn an_undo_that_omits_hidden_secrets_is_incomplete() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let all = "read list update delete";
    let editor = admin.with_rules("editor", &[("secret/+/app/K0", all), ("secret/+/own/*", all)]);
    put(&admin, "own/db", "one");
    let id = import(&admin, 2, "new");
    let time = start_of_last_change(&admin);
    let expected = ["Changed 1 object", "objects that you may not read"];
    let printed = editor.expect(&format!("undo {id} --yes"), 1, &expected);
    assert!(!printed.contains("app/K1"), "{printed}");
    editor.expect(
        &format!("undo --to {time} --prefix own/ --yes"),
        0,
        &["nothing to undo"],
    );
    for guess in ["app/", "none/"] {
        editor.expect(
            &format!("undo --to {time} --prefix {guess} --yes"),
            1,
            &expected[1..],
        );
    }
}

#[tokio::test]
async fn a_scheduled_deletion_is_undone() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (admin, scaleway) = (Cli::administrator(&cluster), Scaleway::full(&cluster).await);
    let secret = scaleway.create("db", json!({"path": "/app"})).await;
    let id = secret["id"].as_str().expect("an ID");
    scaleway.add(id, b"old").await;
    scaleway.delete(&format!("secrets/{id}")).await.expect(204);
    admin.succeed(&format!("undo {} --yes", last_id(&admin)));
    assert_eq!(admin.succeed("get app/db"), "old");
}
