//! Commands are repeated and interrupted, providers and nodes fail, and time passes.

use super::{
    Outcome, Step,
    access::{Owner, new_team},
};
use crate::{
    access::company::{Company, PROVIDERS},
    conclave::{block_on, happens_within},
    dice::Dice,
};
use conclave_testkit::TIMEOUT;
use std::process::Stdio;

pub(super) const STEPS: &[Step] = &[
    Step::new("repeat a command", 6, repeat),
    Step::new("interrupt a command", 1, interrupt),
    Step::new("the providers fail", 1, fail_providers),
    Step::new("time passes", 2, pass_time),
    Step::new("kill the leader", 1, |company, _| {
        let leader = block_on(company.conclave.cluster.leader());
        company.conclave.crash(leader);
        Some(Outcome::event(true))
    }),
    Step::new("restore a backup", 1, restore),
];

fn repeat(company: &mut Company, _: &mut Dice) -> Option<Outcome> {
    let last = company.conclave.transcript.borrow().last()?.clone();
    let line = last.strip_prefix("conclave ")?.split('#').next()?;
    ["team ", "app ", "user ", "group "]
        .iter()
        .any(|noun| line.starts_with(noun))
        .then(|| Outcome::of(company.conclave.run(line)))
}

/// The CLI and its node die after the command's first visible write. Whenever that is, a repetition must finish it.
fn interrupt(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (line, outcome) = new_team(company, dice);
    let conclave = &mut company.conclave;
    let policy = format!("sys/policies/acl/team-{}", outcome.effect.as_ref()?.owner);
    conclave
        .command(&format!("{line} --dry-run"))
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    let mut command = conclave.command(&line);
    command
        .env("CONCLAVE_ADDRESSES", conclave.cluster.api(0))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut process = command.spawn().expect("the CLI runs");
    happens_within(TIMEOUT, || conclave.read(&policy).is_success);
    process.kill().expect("the CLI is killed");
    process.wait().expect("the CLI exits");
    conclave.note(format!("interrupted: conclave {line}"));
    conclave.crash(0);
    let mut response = conclave.run(&line);
    // The repetition announces only what was left to do.
    response.json.take();
    Some(Outcome {
        response,
        must_succeed: true,
        ..outcome
    })
}

fn fail_providers(company: &mut Company, _: &mut Dice) -> Option<Outcome> {
    company
        .conclave
        .note("for these logins, UserInfo returns 429, GitHub 503, and the directory is down".to_owned());
    company.counterparts.set_failing(true);
    company.log_in_all(|account| PROVIDERS.contains(&account.method) && !account.entity.is_empty());
    company.counterparts.set_failing(false);
    Some(Outcome::event(true))
}

/// No lifetime is close to a multiple of five hours, so nothing expires between a probe and a check.
fn pass_time(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    company.conclave.pass_hours(dice.pick(&[5, 10]))?;
    let outcome = Outcome::event(true).changing_everyone(company, "");
    for holder in &outcome.holders {
        if let Some(account) = company.choose_account(&mut dice.clone(), |account| account.holder == *holder)
        {
            company.log_in(account);
        }
    }
    Some(outcome)
}

/// Undoes a mistake, so everyone's access is as before.
fn restore(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let owner = Owner::choose(company, dice, &["team", "app"])?;
    let conclave = &mut company.conclave;
    let file = conclave.back_up(company.step_number)?;
    conclave.run(&format!("{} remove {} --yes", owner.noun, owner.name));
    conclave.restore(&file);
    for line in [
        "external-effects resume",
        "pki revocations confirm --mount pki --yes",
        "pki revocations confirm --mount pki-root --yes",
    ] {
        conclave.run(line).expect();
    }
    company.was_restored = true;
    Some(Outcome::event(true))
}
