//! What comes back after a mount or namespace was deleted: by `namespace restore`, `mount restore` and `backup recover`.

mod backups;
mod mounts;
mod namespaces;

use super::administration::Cli;
use conclave_testkit::TestCluster;

const TEAM_KV: &str = "--namespace team --mount kv";

async fn start() -> TestCluster {
    TestCluster::builder().nodes(1).production().start().await
}

/// Creates the namespace `team`, with the mount `kv/` and the secret `db` in it.
fn create_team(admin: &Cli<'_>, value: &str) {
    admin.succeed("namespace create team --metadata owner=ada");
    admin.succeed("mount create kv --namespace team");
    admin.succeed_with(&format!("put db {TEAM_KV}"), value);
}
