//! `conclave history`, `undo` and `secret rollback`.
//!
//! | module | purpose |
//! |---|---|
//! | `listing` | `history`, and the history of one object |
//! | `rollback` | the version to which a rollback returns |
//! | `undo_secrets`, `undo_configuration` | what an undo restores, and what it refuses |

mod listing;
mod rollback;
mod undo_configuration;
mod undo_secrets;

use super::administration::Cli;
use conclave_testkit::TestCluster;
use serde_json::Value;

async fn start() -> TestCluster {
    let builder = TestCluster::builder().nodes(1).production();
    let actions = ["get", "info", "put", "activate", "delete"];
    builder.grant("cn:writer", &actions, &["app/*"]).start().await
}

fn last_change(cli: &Cli<'_>) -> Value {
    cli.json("history --limit 1")["changes"][0].take()
}

fn last_id(cli: &Cli<'_>) -> String {
    last_change(cli)["id"].as_str().expect("a change").to_owned()
}

/// The cluster's time of the last change's first event, as `--to` takes it.
fn start_of_last_change(cli: &Cli<'_>) -> String {
    let change = last_change(cli);
    let first_event = change["events"].as_array().and_then(|events| events.last());
    let time_ms = first_event.and_then(|event| event["time_ms"].as_u64());
    conclave_types::time::format_time_ms(time_ms.expect("an event"))
}

/// Runs the commands that a failing undo advises for its first obstacle, and returns how many they are.
fn follow_advice(cli: &Cli<'_>, undo: &str) -> usize {
    let output = cli.expect(undo, 1, &[", run `conclave "]);
    let advice = output.lines().find_map(|line| line.split_once(", run "));
    let (_, steps) = advice.expect("advice");
    let commands = Vec::from_iter(steps.split('`').filter_map(|text| text.strip_prefix("conclave ")));
    for command in &commands {
        // A restore asks for no confirmation.
        let option = if command.contains(" restore ") {
            ""
        } else {
            " --yes"
        };
        cli.succeed(&format!("{command}{option}"));
    }
    commands.len()
}

fn put(cli: &Cli<'_>, name: &str, value: &str) {
    cli.succeed_with(&format!("put {name} --activate"), value);
}

fn write_policy(cli: &Cli<'_>, name: &str, directory: &str) {
    let text = format!("path \"secret/data/{directory}/*\" {{ capabilities = [\"read\"] }}\n");
    cli.succeed_with(&format!("policy write {name} -"), text);
}
