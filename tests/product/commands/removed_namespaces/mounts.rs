//! `conclave mount restore --to`, and the history of mounts.

use super::{Cli, TEAM_KV, create_team, start};

#[tokio::test]
async fn a_mount_comes_back_at_another_path_of_its_namespace() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    create_team(&admin, "old");
    admin.succeed("namespace create team/child");
    admin.succeed("mount delete kv --namespace team --yes");
    admin.succeed("mount create kv --namespace team");
    admin.succeed_with(&format!("put db {TEAM_KV}"), "new");

    admin.expect("mount restore team/kv", 5, &["already in use"]);
    for (to, reason) in [
        ("old", "outside the mount's namespace"),
        ("team/child/old", "outside the mount's namespace"),
        ("team", "segment"),
        ("team/a/../b", "segment"),
        ("team/auth/old", "cannot restore the mount to"),
        ("team/kv/old", "already in use"),
    ] {
        admin.expect(&format!("mount restore team/kv --to {to}"), 5, &[reason]);
    }
    admin.expect(
        "mount restore team/kv --to team/old",
        0,
        &["team/old/ is mounted again"],
    );
    assert_eq!(admin.succeed("get db --namespace team --mount old"), "old");
    assert_eq!(admin.succeed(&format!("get db {TEAM_KV}")), "new");

    admin.succeed("mount update old --namespace team --description Rescued");
    admin.expect("mount history old --namespace team", 0, &["Rescued"]);
}
