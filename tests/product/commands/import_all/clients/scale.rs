//! Measures the import of a large Vault.

use super::server::{Api, VaultServer};
use crate::{
    commands::import_all::command::{Import, Report},
    commands::import_many::run_measuring_memory,
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use futures::{StreamExt, stream};
use serde_json::json;
use std::{env, time::Instant};

/// The import's default.
const CONCURRENCY: usize = 64;
const SECRETS_PER_DIRECTORY: usize = 100;
const GROUPS: usize = 100;

/// `CONCLAVE_IMPORT_SECRETS` sets the number of secrets, and a tenth as many entities:
/// `make test TEST="--test product import_all::clients::scale -- --ignored --nocapture"`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement, which needs an idle host"]
async fn measure_rate_and_memory() {
    let secrets = env::var("CONCLAVE_IMPORT_SECRETS").map_or(100_000, |text| text.parse().expect("a number"));
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(vault) = VaultServer::start(&cluster).await else {
        return;
    };
    let (root, entities) = (&vault.root, secrets / 10);
    fill(root, secrets, entities).await;

    let rate_per_s = |count: usize, start: Instant| count as f64 / start.elapsed().as_secs_f64();
    let start = Instant::now();
    for_each(secrets, async |number| {
        drop(root.read(&secret_path(number)).await)
    })
    .await;
    println!("source: {:.0} secret reads a second", rate_per_s(secrets, start));

    let import = Import::new(&cluster, &root.url, &root.token);
    for (run, status) in [("first", "created"), ("second", "unchanged")] {
        let (start, command) = (Instant::now(), import.command(&["--format", "json"]));
        let (output, peak_kib) = run_measuring_memory(command.into(), &cluster.path().join("report")).await;
        println!(
            "{run} run: {secrets} secrets and {entities} entities in {:.0} s, {:.0} secrets a second, {} MiB of memory",
            start.elapsed().as_secs_f64(),
            rate_per_s(secrets, start),
            peak_kib >> 10,
        );
        let report = Report::parse(&String::from_utf8_lossy(&output.stdout)).json;
        assert!(output.status.success(), "{}", report["counts"]);
        assert_eq!(report["counts"]["secret"][status], secrets);
        assert_eq!(report["counts"]["entity"][status], entities);
        assert_eq!(report["values"]["secrets"], secrets);
        let how = if run == "first" {
            "compared_now"
        } else {
            "verified_earlier"
        };
        assert_eq!(report["values"][how], secrets);
        assert!(peak_kib < 512 << 10);
    }
}

fn secret_path(number: usize) -> String {
    format!("many/data/{}/{number}", number / SECRETS_PER_DIRECTORY)
}

/// Writes the secrets, and entities that have an alias, a templated policy and a group.
async fn fill(root: &Api, secrets: usize, entities: usize) {
    root.write(
        "sys/mounts/many",
        json!({"type": "kv", "options": {"version": "2"}}),
    )
    .await;
    root.write("sys/auth/jwt", json!({"type": "jwt"})).await;
    let accessor = root.read("sys/auth").await["jwt/"]["accessor"].take();
    root.write_policy("own", &[("many/data/{{identity.entity.name}}/*", "read")])
        .await;
    let role =
        json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "token_policies": "own"});
    root.write("auth/jwt/role/staff", role).await;
    for_each(entities, async |number| {
        let id = root
            .write("identity/entity", json!({"name": number.to_string()}))
            .await["data"]["id"]
            .take();
        let alias = json!({"name": format!("user-{number}"), "canonical_id": id, "mount_accessor": accessor});
        root.write("identity/entity-alias", alias).await;
    })
    .await;
    let ids = root.read("identity/entity/id?list=true").await["keys"].take();
    for (number, members) in ids
        .as_array()
        .expect("IDs")
        .chunks(entities.div_ceil(GROUPS))
        .enumerate()
    {
        let name = format!("team-{number}");
        root.write_policy(&name, &[(&format!("many/data/{number}/*"), "read")])
            .await;
        root.write(
            "identity/group",
            json!({"name": name, "policies": name, "member_entity_ids": members}),
        )
        .await;
    }
    eventually("the mount is ready", TIMEOUT, async || {
        match root.status("many/config").await {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    })
    .await;
    for_each(secrets, async |number| {
        root.write(
            &secret_path(number),
            json!({"data": {"value": format!("{number:0200}")}}),
        )
        .await;
    })
    .await;
}

async fn for_each(count: usize, action: impl AsyncFn(usize)) {
    stream::iter(0..count)
        .for_each_concurrent(CONCURRENCY, |number| action(number))
        .await;
}
