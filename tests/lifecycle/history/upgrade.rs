//! The theme of history on a cluster that starts with 0.4, and is upgraded one node at a time.

use super::{
    Site,
    rollback::roll_back,
    steps::{self, Step, return_policy, return_secrets},
    truth::{MARKER, Origin, SECRETS},
};
use crate::{
    conclave::{Conclave, block_on, happens_within},
    dice::Dice,
    theme::Theme,
};
use conclave_testkit::{BINARY, TIMEOUT, repository};
use std::{env, path::PathBuf};

/// The state machine version with which history begins.
const HISTORY_VERSION: u32 = 15;

const CREATE: &str = "give every secret a staged version";
const CHANGE: &str = "change something that 0.4 can";
const UPGRADE: &str = "upgrade a node";
const RETURN: &str = "undo to a time before the upgrade";
const ROLL_BACK: &str = "roll back every secret";

/// Those with the weight 0 occur only in the opening.
pub(super) const STEPS: &[Step] = &[
    Step::new(CREATE, 0, create_secrets),
    Step::new(CHANGE, 0, |site, dice| {
        let name = dice.pick(&RELEASED_STEPS);
        let step = steps::STEPS.iter().find(|step| step.name == name);
        (step.expect("a step").action)(site, dice)
    }),
    Step::new(UPGRADE, 0, upgrade_node),
    Step::new(RETURN, 2, |site, dice| {
        let (time_ms, earlier) = site.pick_snapshot(dice, |time_ms| time_ms < site.origin.time_ms)?;
        // To name the gap is a result too.
        return_secrets(site, time_ms, &earlier);
        return_policy(site, time_ms, &earlier);
        Some(())
    }),
    Step::new(ROLL_BACK, 0, |site, _| {
        site.has_history().then(|| {
            for name in SECRETS {
                roll_back(site, name);
            }
        })
    }),
];

/// The steps of `history` that 0.4 can do.
const RELEASED_STEPS: [&str; 11] = [
    "put a secret",
    "stage a version",
    "roll back",
    "soft-delete a version",
    "restore a version",
    "destroy a secret",
    "write a policy",
    "change a group's members",
    "change a role",
    "set a password",
    "rotate the encryption keys",
];

#[rustfmt::skip]
const OPENING: &[&str] = &[
    CREATE, CHANGE, CHANGE, CHANGE, CHANGE, CHANGE, CHANGE, CHANGE, CHANGE,
    UPGRADE, CHANGE, CHANGE, CHANGE,
    UPGRADE, CHANGE, CHANGE, CHANGE,
    UPGRADE, RETURN, CHANGE, "undo the last change", CHANGE, ROLL_BACK,
];

fn released_program() -> Option<PathBuf> {
    let path = env::var_os("CONCLAVE_RELEASED_PROGRAM").filter(|path| !path.is_empty());
    path.map(|path| repository().join(path))
}

/// `None` without 0.4's binary, or if the tested one has no history.
pub(crate) fn theme() -> Option<Theme> {
    released_program()?;
    let mut theme = super::theme()?;
    theme.steps.extend(STEPS.iter().filter_map(Step::card));
    Some(Theme {
        name: "upgrade",
        length: 55,
        opening: OPENING,
        start: |usual_nodes| {
            // Most seeds need three nodes here. The others have one, because only that is restored.
            let nodes = if usual_nodes == 1 { 3 } else { 1 };
            let conclave = Conclave::start_program(&released_program().expect("a path"), nodes, &[]);
            conclave.note("the nodes and the CLI are those of 0.4".to_owned());
            Box::new(Site::new(conclave, (0..nodes).collect()))
        },
        ..theme
    })
}

/// The millisecond after the latest entry that a node reports as applied.
pub(super) fn next_time_ms(conclave: &Conclave) -> u64 {
    let statuses = (0..conclave.cluster.len()).filter_map(|node| block_on(conclave.cluster.status(node)));
    statuses
        .map(|status| status.state_time_ms)
        .max()
        .expect("a node responds")
        + 1
}

/// Version 2 is never active, which no history records.
fn create_secrets(site: &mut Site, _: &mut Dice) -> Option<()> {
    for name in SECRETS {
        site.put(name, &format!("{MARKER}-first"))?;
    }
    site.remember();
    for name in SECRETS {
        site.stage(name, &format!("{MARKER}-staged"))
            .expect("0.4 stages a version");
        site.put(name, &format!("{MARKER}-third"))?;
    }
    Some(())
}

fn upgrade_node(site: &mut Site, dice: &mut Dice) -> Option<()> {
    let node = (!site.has_history()).then(|| dice.pick(&site.old_nodes))?;
    site.old_nodes.retain(|&old_node| old_node != node);
    let conclave = &mut site.conclave;
    conclave.note(format!("node {node} is upgraded"));
    block_on(conclave.cluster.stop(node));
    conclave.cluster.set_program(*BINARY);
    block_on(conclave.cluster.restart(node));
    conclave.reconnect();
    if !site.old_nodes.is_empty() {
        // The CLI is upgraded last.
        conclave.cluster.set_program(released_program().expect("a path"));
        return Some(());
    }
    let has_version = |node: usize| {
        block_on(conclave.cluster.status(node)).is_some_and(|status| status.rules_version >= HISTORY_VERSION)
    };
    let is_raised = happens_within(TIMEOUT, || (0..conclave.cluster.len()).all(has_version));
    assert!(
        is_raised,
        "the state machine version stays below {HISTORY_VERSION}"
    );
    conclave.note("history begins, and the CLI is upgraded".to_owned());
    site.origin = Origin::read(conclave, next_time_ms(conclave));
    Some(())
}
