//! Mounts, namespaces, providers and issuers move, vanish and return.

use super::{Outcome, Step};
use crate::{
    access::company::{Company, Method},
    dice::Dice,
};

pub(super) const STEPS: &[Step] = &[
    Step::new("move a mount", 1, move_mount),
    Step::new("remove a mount", 1, |company, dice| {
        let mount = dice.pick(&["apps", "moved"]);
        Some(Outcome::of(
            company.conclave.run(&format!("mount remove {mount} --yes")),
        ))
    }),
    Step::new("recreate a mount", 2, |company, _| create_mount(company, "")),
    Step::new("remove a namespace", 1, |company, _| {
        company.conclave.run("mount remove apps --namespace eu --yes");
        Some(Outcome::of(company.conclave.run("namespace remove eu --yes")))
    }),
    Step::new("recreate a namespace", 2, |company, _| {
        if company.conclave.read("sys/namespaces/eu").is_success {
            return None;
        }
        company.conclave.run("namespace create eu");
        create_mount(company, "--namespace eu")
    }),
    Step::new("replace the provider", 1, replace_provider),
    Step::new("replace the issuer", 1, |company, _| {
        Some(Outcome::of(company.conclave.run("pki renew-issuer")))
    }),
];

fn move_mount(company: &mut Company, _: &mut Dice) -> Option<Outcome> {
    let is_moved = company.conclave.read("sys/mounts/moved").is_success;
    let paths = if is_moved { "moved apps" } else { "apps moved" };
    Some(Outcome::of(
        company.conclave.run(&format!("mount move {paths} --yes")),
    ))
}

fn create_mount(company: &mut Company, options: &str) -> Option<Outcome> {
    let response = company.conclave.run(&format!("mount create apps {options}"));
    company.fill_mounts();
    Some(Outcome::of(response))
}

/// The provider gets a new address, or Conclave a new client there. Its users then sign in again.
fn replace_provider(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let options = if dice.one_in(2) {
        format!(
            "--issuer {}/{} --same-subjects",
            company.counterparts.issuer.url, company.step_number
        )
    } else {
        format!("--client-id client-{}", company.step_number)
    };
    let response = company
        .conclave
        .run(&format!("sso setup {options} --client-secret-file password"));
    if response.is_success {
        company.log_in_all(|account| account.method == Method::Oidc && !account.entity.is_empty());
    }
    Some(Outcome::of(response).changing_everyone(company, ""))
}
