//! An administrator gives access and takes it away.

use super::{Outcome, Step};
use crate::{
    access::{
        company::{Account, Company, GROUPS, Method, PROVIDERS, Secret},
        probes::{DATABASE_ROLE, PKI_ROLE, SSH_ROLE, TRANSIT_KEY},
        settings,
    },
    conclave::{items, text},
    dice::Dice,
};
use jiff::Timestamp;
use serde_json::{Value, json};

pub(super) const STEPS: &[Step] = &[
    Step::new("add a team", 3, add_team),
    Step::new("add an application", 2, add_application),
    Step::new("grant a prefix", 6, |company, dice| grant(company, dice, prefix)),
    Step::new("grant a role", 4, |company, dice| grant(company, dice, role)),
    Step::new("grant a secret, key, policy or namespace", 4, |company, dice| {
        grant(company, dice, other_grant)
    })
    .requiring("team change", "--read-secret"),
    Step::new("revoke a grant", 3, revoke),
    Step::new("add a group", 2, add_group),
    Step::new("remove a group", 1, remove_group),
    Step::new("add a member", 4, |company, dice| add_member(company, dice, "")),
    Step::new("add a temporary member", 2, add_temporary_member).requiring("team change", "--until"),
    Step::new("remove a member", 3, remove_member),
    Step::new("remove a team or application", 3, remove),
    Step::new("edit by hand", 1, edit_by_hand),
    Step::new("give an entity a policy", 2, give_policy),
    Step::new("merge entities", 2, |company, dice| {
        link(company, dice, |to, from| {
            format!("api write identity/entity/merge to_entity_id={to} from_entity_ids={from}")
        })
    }),
    Step::new("link logins", 2, |company, dice| {
        link(company, dice, |to, from| format!("user link {to} {from} --yes"))
    })
    .requiring("user", "unlink"),
    Step::new("link a certificate", 1, link_certificate).requiring("user", "unlink"),
    Step::new("unlink a login", 2, unlink).requiring("user", "unlink"),
    Step::new("offboard", 2, offboard),
    Step::new("enable", 2, enable),
];

/// A team or an application, as `show` prints it.
pub(super) struct Owner {
    pub noun: &'static str,
    pub name: String,
    settings: Value,
}

/// The options that give a grant, and its level and path.
type Grant = (String, &'static str, String);

impl Owner {
    pub(super) fn choose(company: &Company, dice: &mut Dice, nouns: &[&'static str]) -> Option<Self> {
        let owners = nouns.iter().flat_map(|noun| {
            let list = company.conclave.list(&format!("{noun}s")).into_iter();
            list.map(|settings| Self {
                noun,
                name: text(&settings["name"]).to_owned(),
                settings,
            })
        });
        let mut owner = dice.choose(owners.map(|owner| (owner.name.clone(), owner)))?;
        if owner.noun == "team" {
            owner.settings = company
                .conclave
                .task("teams/show", json!({"name": owner.name}))
                .expect();
        }
        Some(owner)
    }

    fn holders(&self, company: &Company) -> Vec<String> {
        holders(company, |account| {
            account.holder == self.name
                || settings::has_group_of(&self.settings, account)
                || settings::named_member(&self.settings, &account.entity).is_some()
        })
    }

    fn change(&self, company: &Company, options: &str) -> Outcome {
        let completed = settings::is_incomplete(&company.conclave, self.noun, &self.name).then(|| {
            let paths = settings::grants(&self.settings).into_iter().map(|(_, path)| path);
            (self.holders(company), paths.collect())
        });
        let line = format!("{} change {} {options}", self.noun, self.name);
        Outcome {
            completed,
            ..Outcome::of(company.conclave.run(&line))
        }
    }
}

fn holders(company: &Company, filter: impl Fn(&Account) -> bool) -> Vec<String> {
    company
        .accounts
        .iter()
        .filter(|account| filter(account))
        .map(|account| account.holder.clone())
        .collect()
}

fn members(company: &Company, provider: &str, group: &str) -> Vec<String> {
    holders(company, |account| {
        account.method.mount() == provider && account.groups.contains(&group)
    })
}

/// The name that `user list` prints for an entity, or its ID if Conclave finds that name ambiguous.
fn listed_name(company: &Company, entity: &str) -> String {
    let people = company.conclave.list("people");
    let name = people
        .iter()
        .find(|person| person["id"] == entity)
        .map(|person| &person["name"]);
    let is_unique = |name: &&Value| {
        company
            .conclave
            .task("people/show", json!({"person": name}))
            .is_success
    };
    name.filter(is_unique)
        .map(text)
        .filter(|name| !name.contains(' '))
        .unwrap_or(entity)
        .to_owned()
}

fn prefix(dice: &mut Dice) -> Grant {
    let level = dice.pick(&["read", "write"]);
    match dice.pick(&["web/", "web/", "web/prod/", "web/prod/", "hr/", "ci/"]) {
        "ci/" => (
            format!("--mount apps --{level} ci/"),
            level,
            "apps/ci/".to_owned(),
        ),
        prefix => (format!("--{level} {prefix}"), level, format!("secret/{prefix}")),
    }
}

fn role(dice: &mut Dice) -> Grant {
    let path = dice.pick(&[DATABASE_ROLE, PKI_ROLE]);
    (
        format!("--mount {}", path.replacen('/', " --read ", 1)),
        "use",
        path.to_owned(),
    )
}

fn other_grant(dice: &mut Dice) -> Grant {
    let (level, secret) = (
        dice.pick(&["read", "write"]),
        dice.pick(&["web/probe", "web/prod/probe"]),
    );
    let policy = dice.pick(&["encrypt", "no-hr"]);
    match dice.roll() % 6 {
        0 => (format!("--use {TRANSIT_KEY}"), "use", TRANSIT_KEY.to_owned()),
        1 => (format!("--policy {policy}"), "policy", policy.to_owned()),
        2 => (format!("--{level} eu/apps//ci/"), level, "eu/apps/ci/".to_owned()),
        3 => (format!("--use {SSH_ROLE}"), "use", SSH_ROLE.to_owned()),
        _ => (
            format!("--{level}-secret {secret}"),
            level,
            format!("secret/{secret}"),
        ),
    }
}

fn group(dice: &mut Dice) -> (&'static str, &'static str) {
    (dice.pick(&PROVIDERS.each_ref()).mount(), dice.pick(&GROUPS))
}

/// A free name, if there is one.
fn new_name(company: &Company, dice: &mut Dice, noun: &str, names: [&'static str; 3]) -> &'static str {
    let (names, owners) = (
        dice.shuffle(names.map(|name| (name.to_owned(), name))),
        company.conclave.list(noun),
    );
    names
        .iter()
        .find(|name| owners.iter().all(|owner| owner["name"] != **name))
        .unwrap_or(&names[0])
}

/// A command that adds a team, and what it promises.
pub(super) fn new_team(company: &Company, dice: &mut Dice) -> (String, Outcome) {
    let (name, (options, level, path), (provider, group)) = (
        new_name(company, dice, "teams", ["core", "data", "edge"]),
        prefix(dice),
        group(dice),
    );
    let outcome = Outcome::default().changing(members(company, provider, group), &path);
    (
        format!("team add {name} {options} --sso-group {group} --sso-path {provider}"),
        outcome.adding(name, format!("{level} {path}")),
    )
}

fn add_team(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (line, outcome) = new_team(company, dice);
    Some(Outcome {
        response: company.conclave.run(&line),
        ..outcome
    })
}

fn add_application(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (name, (options, level, path)) = (
        new_name(company, dice, "apps", ["batch", "deploy", "tests"]),
        prefix(dice),
    );
    let job = format!(
        "--github acme/shop --repository-id 7 --branch main --audience ci --issuer {}",
        company.counterparts.issuer.url
    );
    let login = if name == "batch" { "--approle" } else { &job };
    let response = company.conclave.run(&format!("app add {name} {options} {login}"));
    let secret_id = &response.json["secret_id"]["secret_id"];
    if secret_id.is_string() {
        company.add_account(
            name,
            Method::AppRole(json!({"role_id": response.json["role_id"], "secret_id": secret_id})),
        );
    } else if response.is_success && login == job {
        let account = company.accounts.iter().position(|account| account.holder == name);
        let account = account.unwrap_or_else(|| company.add_account(name, Method::CiJob));
        company.accounts[account].is_barred = false;
    }
    company.log_in_all(|account| account.holder == name);
    Some(Outcome::of(response).adding(name, format!("{level} {path}")))
}

fn grant(company: &mut Company, dice: &mut Dice, choose: fn(&mut Dice) -> Grant) -> Option<Outcome> {
    let (owner, (options, level, path)) = (Owner::choose(company, dice, &["team", "app"])?, choose(dice));
    let outcome = owner
        .change(company, &options)
        .changing(owner.holders(company), if level == "policy" { "" } else { &path });
    Some(outcome.adding(&owner.name, format!("{level} {path}")))
}

fn revoke(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let owner = Owner::choose(company, dice, &["team", "app"])?;
    let grants = settings::grants(&owner.settings).into_iter().enumerate();
    let (index, (level, path)) = dice.choose(grants.map(|grant| (grant.1.1.clone(), grant)))?;
    let options = match (owner.settings["access"].get(index), path.strip_prefix("secret/")) {
        (Some(entry), _) => format!(
            "--mount {} --revoke {}",
            text(&entry["mount"]),
            text(&entry["prefix"])
        ),
        (None, Some(secret)) => format!("--revoke '{level}-secret {secret}'"),
        (None, None) => format!("--revoke '{level} {path}'"),
    };
    let outcome = owner
        .change(company, &options)
        .changing(owner.holders(company), if level == "policy" { "" } else { &path });
    Some(outcome.removing(&owner.name, format!("{level} {path}")))
}

fn add_group(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (team, (provider, group)) = (Owner::choose(company, dice, &["team"])?, group(dice));
    let outcome = team.change(company, &format!("--sso-group {group} --sso-path {provider}"));
    Some(
        outcome
            .changing(members(company, provider, group), "")
            .adding(&team.name, format!("group {provider}/{group}")),
    )
}

fn remove_group(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let team = Owner::choose(company, dice, &["team"])?;
    let (provider, group) = dice.choose(
        settings::groups(&team.settings)
            .into_iter()
            .map(|group| (format!("{group:?}"), group)),
    )?;
    let printed = team
        .settings
        .get("provider_groups")
        .map_or(group.to_owned(), |_| format!("auth/{provider}//{group}"));
    let outcome = team.change(company, &format!("--remove-sso-group {printed}"));
    Some(
        outcome
            .changing(members(company, provider, group), "")
            .removing(&team.name, format!("group {provider}/{group}")),
    )
}

fn add_member(company: &mut Company, dice: &mut Dice, options: &str) -> Option<Outcome> {
    let (team, account) = (
        Owner::choose(company, dice, &["team"])?,
        company.choose_login(dice)?,
    );
    let outcome = team.change(
        company,
        &format!("--user {} {options}", listed_name(company, &account.entity)),
    );
    Some(
        outcome
            .changing([account.holder.clone()], "")
            .adding(&team.name, format!("user {}", account.entity)),
    )
}

fn add_temporary_member(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let end = Timestamp::from_second(company.conclave.now_s() + 3 * 3_600).expect("a time");
    add_member(company, dice, &format!("--until {end}"))
}

fn remove_member(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let team = Owner::choose(company, dice, &["team"])?;
    let account = company.choose_account(dice, |account| {
        settings::named_member(&team.settings, &account.entity).is_some()
    })?;
    let Account { holder, entity, .. } = &company.accounts[account];
    let mut outcome = team.change(
        company,
        &format!("--remove-user {}", listed_name(company, entity)),
    );
    outcome.must_succeed =
        !holders(company, |account| settings::has_group_of(&team.settings, account)).contains(holder);
    Some(
        outcome
            .changing([holder.clone()], "")
            .removing(&team.name, format!("user {entity}")),
    )
}

fn remove(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let owner = Owner::choose(company, dice, &["team", "app"])?;
    let mut outcome = Outcome::of(
        company
            .conclave
            .run(&format!("{} remove {} --yes", owner.noun, owner.name)),
    );
    outcome.must_succeed = true;
    if outcome.response.is_success {
        for account in company
            .accounts
            .iter_mut()
            .filter(|account| account.holder == owner.name)
        {
            account.is_barred = true;
        }
        company.log_in_all(|account| account.holder == owner.name);
        let tokens = company.credentials.iter().enumerate().filter(|(_, credential)| {
            credential.holder == owner.name && matches!(credential.secret, Secret::Token(_))
        });
        outcome.ended = tokens.map(|(index, _)| index).collect();
    }
    Some(
        outcome
            .changing(owner.holders(company), "")
            .removing(&owner.name, "exists".to_owned()),
    )
}

fn edit_by_hand(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (owner, policy) = (
        Owner::choose(company, dice, &["team", "app"])?,
        dice.pick(&["encrypt", "no-hr"]),
    );
    let (conclave, object) = (&company.conclave, format!("{}-{}", owner.noun, owner.name));
    let line = if owner.noun == "team" && !dice.one_in(3) {
        format!("group update {object} --add-policy {policy}")
    } else {
        let texts = [&object, policy].map(|name| {
            text(&conclave.read(&format!("sys/policies/acl/{name}")).expect()["data"]["policy"]).to_owned()
        });
        conclave.write_file(&format!("with-{policy}.hcl"), &texts.join("\n"));
        format!("api write sys/policies/acl/{object} policy=@with-{policy}.hcl")
    };
    Some(Outcome::of(conclave.run(&line)).changing(owner.holders(company), ""))
}

fn give_policy(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let account = &company.accounts[company.choose_account(dice, |account| !account.entity.is_empty())?];
    let policy = dice.pick(&["encrypt", "encrypt", "no-hr"]);
    let line = format!(
        "group create own-{} --policy {policy} --member entity:{}",
        company.step_number, account.entity
    );
    Some(Outcome::of(company.conclave.run(&line)).changing([account.holder.clone()], ""))
}

/// Joins two entities of one person.
fn link(company: &mut Company, dice: &mut Dice, command: fn(&str, &str) -> String) -> Option<Outcome> {
    let target = company.choose_login(dice)?;
    let (holder, to) = (target.holder.clone(), target.entity.clone());
    let source = company.choose_account(dice, |account| {
        account.holder == holder && !["", &to].contains(&account.entity.as_str())
    })?;
    let from = company.accounts[source].entity.clone();
    let response = company.conclave.run(&command(&to, &from));
    if response.is_success {
        let accounts = company.accounts.iter_mut().map(|account| &mut account.entity);
        let credentials = company
            .credentials
            .iter_mut()
            .map(|credential| &mut credential.entity);
        for entity in accounts.chain(credentials).filter(|entity| **entity == from) {
            entity.clone_from(&to);
        }
    }
    Some(Outcome::of(response).changing([holder], ""))
}

/// The login becomes a new person, and the tokens of both end.
fn unlink(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let index = company.choose_account(dice, |account| {
        !account.entity.is_empty()
            && company.person(&account.holder).is_some()
            && holders(company, |other| other.entity == account.entity).len() > 1
    })?;
    let account = &company.accounts[index];
    let (holder, entity) = (account.holder.clone(), account.entity.clone());
    let mount = format!("auth/{}/", account.method.mount());
    let people = company.conclave.list("people");
    let logins = &people.iter().find(|person| person["id"] == entity)?["logins"];
    let login = items(logins).iter().find(|login| login["mount"] == mount)?;
    let line = format!("user unlink {entity} '{mount}{}' --yes", text(&login["name"]));
    let mut outcome = Outcome::of(company.conclave.run(&line));
    outcome.must_succeed = true;
    if outcome.response.is_success {
        let is_new = |person: &Value| people.iter().all(|known| known["id"] != person["id"]);
        let person = company
            .conclave
            .list("people")
            .into_iter()
            .find(is_new)
            .expect("a new person");
        text(&person["id"]).clone_into(&mut company.accounts[index].entity);
        for (position, credential) in company.credentials.iter_mut().enumerate() {
            if credential.entity == entity && credential.can_call() {
                outcome.ended.push(position);
            }
            if credential.account == Some(index) {
                text(&person["id"]).clone_into(&mut credential.entity);
            }
        }
        company.log_in(index);
    }
    Some(outcome.changing([holder], ""))
}

fn link_certificate(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let certificates = company
        .credentials
        .iter()
        .filter(|credential| credential.account.is_none());
    let certificate = dice.choose(certificates.map(|credential| (credential.label.clone(), credential)))?;
    let account = company.choose_account(dice, |account| {
        account.holder == certificate.holder && !account.entity.is_empty()
    })?;
    let line = format!(
        "user link {} {} --yes",
        company.accounts[account].entity, certificate.id
    );
    // The certificate of an offboarded person is locked out.
    let holder = company.accounts[account]
        .is_barred
        .then(|| certificate.holder.clone());
    Some(Outcome::of(company.conclave.run(&line)).changing(holder, ""))
}

fn offboard(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let account = company.choose_login(dice)?;
    let (holder, entity) = (account.holder.clone(), account.entity.clone());
    let options = dice.pick(&["--yes", "--yes --revoke-created"]);
    let mut outcome = Outcome::of(company.conclave.run(&format!(
        "user offboard {} {options}",
        listed_name(company, &entity)
    )));
    outcome.must_succeed = true;
    if outcome.response.is_success {
        set_barred(company, &entity, true);
        company.log_in_all(|account| account.holder == holder);
        outcome.ended = (0..company.credentials.len())
            .filter(|index| company.credentials[*index].holder == holder)
            .collect();
        outcome.offboarded = Some(holder);
    }
    Some(outcome)
}

fn enable(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let account = company.choose_account(dice, |account| {
        account.is_barred && company.person(&account.holder).is_some()
    })?;
    let (holder, entity) = (
        company.accounts[account].holder.clone(),
        company.accounts[account].entity.clone(),
    );
    let response = company.conclave.run(&format!("user enable {entity}"));
    set_barred(company, &entity, !response.is_success);
    Some(Outcome::of(response).changing([holder], ""))
}

fn set_barred(company: &mut Company, entity: &str, is_barred: bool) {
    for account in company
        .accounts
        .iter_mut()
        .filter(|account| account.entity == entity)
    {
        account.is_barred = is_barred;
    }
}
