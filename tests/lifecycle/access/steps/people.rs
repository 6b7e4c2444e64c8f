//! People join, log in, change and leave.

use super::{Outcome, Step};
use crate::{
    access::company::{Company, Credential, GROUPS, Method, NAMES, PROVIDERS, Person, Secret},
    conclave::text,
    dice::Dice,
};
use serde_json::json;

pub(super) const STEPS: &[Step] = &[
    Step::new("join", 2, join),
    Step::new("log in", 8, log_in),
    Step::new("log out", 1, log_out),
    Step::new("get a password", 1, get_password),
    Step::new("get a client certificate", 1, get_certificate),
    Step::new("change name", 3, change_name),
    Step::new("change groups", 2, change_groups),
    Step::new("leave", 1, leave),
    Step::new("join with a leaver's name", 2, join_as_namesake),
];

fn choose_employee(company: &Company, dice: &mut Dice) -> Option<Person> {
    let employees = company.people.iter().filter(|person| !person.has_left);
    dice.choose(employees.map(|person| (person.label.clone(), person.clone())))
}

fn free_names(company: &Company) -> Vec<(String, &'static str)> {
    let is_free = |name: &&str| {
        company
            .people
            .iter()
            .all(|person| person.has_left || person.name != *name)
    };
    NAMES
        .into_iter()
        .filter(is_free)
        .map(|name| (name.to_owned(), name))
        .collect()
}

fn join(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    // One name stays free for renames.
    let names = Some(free_names(company)).filter(|names| names.len() > 1)?;
    let name = dice.choose(names)?;
    join_as(company, dice, name)
}

fn join_as_namesake(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let names = free_names(company).into_iter();
    let name =
        dice.choose(names.filter(|(name, _)| company.people.iter().any(|person| person.name == name)))?;
    join_as(company, dice, name)
}

fn join_as(company: &mut Company, dice: &mut Dice, name: &'static str) -> Option<Outcome> {
    let groups = PROVIDERS
        .into_iter()
        .flat_map(|method| GROUPS.map(|group| (method.mount(), group)));
    let (label, number) = (format!("{name}-{}", company.step_number), company.step_number);
    let person = Person {
        label: label.clone(),
        number,
        name,
        groups: groups.filter(|_| !dice.one_in(3)).collect(),
        has_left: false,
        was_renamed: false,
    };
    company
        .conclave
        .note(format!("{label} joins, in {:?}", person.groups));
    company.counterparts.update(None, &person);
    company.people.push(person);
    let accounts = PROVIDERS.map(|method| company.add_account(&label, method));
    company.log_in(dice.pick(&accounts));
    Some(Outcome::event(true).personal())
}

fn log_in(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let account = company.choose_account(dice, |account| !account.is_barred)?;
    let holder = company.accounts[account].holder.clone();
    Some(
        Outcome::event(company.log_in(account))
            .personal()
            .changing([holder], ""),
    )
}

fn log_out(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (token, response) =
        super::work::first_who_can(company, dice, "/v1/auth/token/revoke-self", json!({}))?;
    let mut outcome = Outcome::of(response).personal();
    outcome.ended.push(token);
    for (index, credential) in company.credentials.iter().enumerate() {
        let is_leased = matches!(credential.secret, Secret::Token(_) | Secret::DatabaseUser(_));
        if is_leased
            && credential
                .parent
                .is_some_and(|parent| outcome.ended.contains(&parent))
        {
            outcome.ended.push(index);
        }
    }
    Some(outcome)
}

fn get_password(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let person = choose_employee(company, dice)?;
    if company
        .accounts
        .iter()
        .any(|account| account.holder == person.label && account.method.mount() == "userpass")
    {
        return None;
    }
    let response = company
        .conclave
        .run(&format!("user add {} --generate", person.name));
    if let Some(password) = response
        .json
        .get("password")
        .filter(|password| password.is_string())
    {
        let method = Method::Password {
            user: person.name.to_owned(),
            password: text(password).to_owned(),
        };
        let account = company.add_account(&person.label, method);
        company.log_in(account);
    }
    Some(Outcome::of(response))
}

/// Only its name ties a certificate to a person, so its holder has never had another one and keeps this one.
fn get_certificate(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let person = choose_employee(company, dice).filter(|person| !person.was_renamed)?;
    let principal = format!("cn:{}", person.name);
    if company
        .credentials
        .iter()
        .any(|credential| credential.id == principal)
    {
        return None;
    }
    company.conclave.note(format!(
        "{} gets the certificate {principal}, whose grant reads hr/",
        person.label
    ));
    company.credentials.push(Credential {
        label: format!("{}'s certificate", person.label),
        holder: person.label,
        secret: Secret::ClientCertificate(company.conclave.cluster.identity(&principal)),
        id: principal,
        account: None,
        entity: String::new(),
        parent: None,
    });
    Some(Outcome::event(true).personal())
}

fn change_name(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let mut person = choose_employee(company, dice)?;
    if company
        .credentials
        .iter()
        .any(|credential| credential.holder == person.label && credential.account.is_none())
    {
        return None;
    }
    (person.name, person.was_renamed) = (dice.choose(free_names(company))?, true);
    company
        .conclave
        .note(format!("{} is now called {}", person.label, person.name));
    change(company, person)
}

fn change_groups(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let mut person = choose_employee(company, dice)?;
    let group = (dice.pick(&PROVIDERS.each_ref()).mount(), dice.pick(&GROUPS));
    if !person.groups.remove(&group) {
        person.groups.insert(group);
    }
    company
        .conclave
        .note(format!("{} is now in {:?}", person.label, person.groups));
    change(company, person)
}

fn leave(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let mut person = choose_employee(company, dice)?;
    person.has_left = true;
    company.conclave.note(format!(
        "{} leaves, and the providers delete their accounts",
        person.label
    ));
    change(company, person)
}

/// Changes a person at the providers. They then try each provider that they have used.
fn change(company: &mut Company, person: Person) -> Option<Outcome> {
    let label = person.label.clone();
    let stored = company.people.iter_mut().find(|stored| stored.label == label)?;
    company.counterparts.update(Some(stored), &person);
    *stored = person;
    company.log_in_all(|account| {
        account.holder == label && !account.entity.is_empty() && PROVIDERS.contains(&account.method)
    });
    Some(Outcome::event(true).personal().changing([label], ""))
}
