//! `conclave backup FILE` destroys nothing but an earlier backup of the same cluster.

use super::{file, json_of, lose_node, stderr_of};
use conclave_testkit::TestCluster;
use std::fs;

#[tokio::test]
async fn a_backup_reports_what_it_replaces_and_saves_anything_else() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let (backup, saved) = (file(&cluster, "nightly"), file(&cluster, "nightly.replaced"));

    fs::write(&backup, "a key").expect("a file");
    let warning = stderr_of(&cluster, &["backup", &backup], 0);
    assert!(warning.contains("nightly.replaced"), "{warning}");
    assert_eq!(fs::read(&saved).expect("the saved file"), b"a key");

    let printed = cluster.succeed(&["backup", &backup]);
    assert!(printed.contains("replaced the backup of "), "{printed}");
    assert_eq!(fs::read(&saved).expect("the saved file"), b"a key");

    // After a disaster, a scheduled job finds an empty cluster.
    let only_backup = fs::read(&backup).expect("the backup");
    let lost = json_of(&cluster, &["backup", "verify", &backup]);
    let lost_id = lost["cluster_id"].as_str().expect("an ID");
    lose_node(&mut cluster).await;
    cluster.restart(0).await;
    cluster.wait_until_serving().await;
    assert_eq!(json_of(&cluster, &["backup", &backup])["replaced"], true);
    let saved_backup = fs::read(format!("{backup}.{lost_id}.replaced"));
    assert_eq!(saved_backup.expect("the saved backup"), only_backup);
    assert_eq!(fs::read(&saved).expect("the saved file"), b"a key");

    let in_directory = |name: &str| {
        let mut command = cluster.command();
        let output = command
            .current_dir(cluster.path())
            .args(["backup", name])
            .output();
        output.expect("it runs").status.code()
    };
    assert_eq!(in_directory("list"), Some(2));
    assert!(!cluster.path().join("list").exists());
    assert_eq!(in_directory("save"), Some(2));
    assert_eq!(in_directory("./save"), Some(0));
    assert_eq!(in_directory("save"), Some(0));
}
