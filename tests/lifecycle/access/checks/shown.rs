//! `show` or `report access` lists some access: exactly that works.

use super::{Evidence, Verdicts, operations_in};
use crate::{
    access::{company::Credential, probes::Abilities, settings},
    conclave::{items, text},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let Evidence {
        company,
        outcome,
        before,
        after,
        ..
    } = evidence;
    let conclave = &company.conclave;
    // The views are costly, so they are read for those whom the step concerned or changed.
    let concerned = after.abilities.iter().filter(|(index, abilities)| {
        before.abilities.get(index) != Some(abilities)
            || outcome.holders.contains(&company.credentials[**index].holder)
    });
    let concerned: Vec<_> = concerned
        .map(|(index, abilities)| (&company.credentials[*index], abilities))
        .collect();
    if concerned.is_empty() {
        return;
    }
    let report = conclave.report("access", json!({"all_mounts": true, "secret": "*probe"}));
    let teams: Vec<_> = after
        .teams
        .iter()
        .map(|team| {
            conclave
                .task("teams/show", json!({"name": team["name"]}))
                .expect()
        })
        .collect();
    let mut views = BTreeMap::new();
    for (credential, abilities) in concerned {
        check_report(&report, credential, abilities, verdicts);
        if credential.account.is_none() {
            continue;
        }
        let is_person = company.person(&credential.holder).is_some();
        let view = views
            .entry((&credential.holder, &credential.entity))
            .or_insert_with(|| match is_person {
                true => {
                    conclave
                        .task("people/show", json!({"person": credential.entity}))
                        .json
                }
                false => {
                    conclave
                        .task("applications/show", json!({"application": credential.holder}))
                        .json
                }
            });
        verdicts.require(
            view["policies"].is_array(),
            "a valid token's holder cannot be shown",
            || format!("{}: {view}", credential.label),
        );
        if let Some(access) = view.get("effective_access") {
            for (target, operations) in abilities {
                verdicts.require(
                    operations_in(&access["rows"], target) == *operations,
                    "the effective access differs from what works",
                    || format!("{} can {operations:?} on {target}: {access}", credential.label),
                );
            }
            verdicts.require(
                items(&access["unknown"]).is_empty(),
                "access is unknown to an administrator",
                || access.to_string(),
            );
        }
        check_levels(evidence, view, credential, abilities, verdicts);
        for team in teams.iter().filter(|_| is_person) {
            check_membership(evidence, view, credential, team, verdicts);
        }
    }
}

fn check_report(report: &[Value], credential: &Credential, abilities: &Abilities, verdicts: &mut Verdicts) {
    for (target, operations) in abilities.iter().filter(|(target, _)| target.ends_with("/probe")) {
        let rows = report
            .iter()
            .filter(|row| row["path"] == **target && text(&row["who"]).ends_with(&credential.id));
        let listed: BTreeSet<_> = rows
            .flat_map(|row| items(&row["permissions"]))
            .map(text)
            .collect();
        verdicts.require(
            listed == *operations,
            "`report access` differs from what works",
            || {
                format!(
                    "{} can {operations:?} on {target}, and the report lists {listed:?}",
                    credential.label
                )
            },
        );
    }
}

/// What works must be the level of one of the lines that name the target most closely. Which one is Conclave's decision.
fn check_levels(
    evidence: &Evidence<'_>,
    view: &Value,
    credential: &Credential,
    abilities: &Abilities,
    verdicts: &mut Verdicts,
) {
    let (mut grants, mut other_rules) = (Vec::new(), Vec::new());
    for policy in items(&view["policies"]) {
        let name = text(&policy["name"]).split_once('-').unwrap_or_default().1;
        match evidence
            .after
            .owner(name)
            .filter(|owner| owner["state"] != "edited")
        {
            Some(owner) => grants.extend(settings::grants(owner)),
            None => other_rules.extend(
                items(&policy["rules"])
                    .iter()
                    .map(|rule| text(&rule["path"]).replacen("/data/", "/", 1)),
            ),
        }
    }
    let is_incomplete = || {
        items(&view["policies"])
            .iter()
            .filter_map(|policy| text(&policy["name"]).split_once('-'))
            .any(|(noun, name)| settings::is_incomplete(&evidence.company.conclave, noun, name))
    };
    // A stale group is shown as one that only restricts.
    let has_stale_groups = || {
        let entity = evidence
            .company
            .conclave
            .read(&format!("identity/entity/id/{}", credential.entity));
        !items(&entity.json["data"]["stale_group_ids"]).is_empty()
    };
    for (target, operations) in abilities {
        if other_rules
            .iter()
            .any(|path| target.starts_with(path.trim_end_matches('*')))
        {
            continue;
        }
        let covering = || grants.iter().filter(|(_, path)| target.starts_with(path));
        let closest = covering().map(|(_, path)| path).max();
        let levels: Vec<_> = covering()
            .filter(|(_, path)| Some(path) == closest)
            .map(|(level, _)| *level)
            .collect();
        let is_shown = levels.iter().any(|level| {
            let meaning = if *level == "write" {
                BTreeSet::from(["read", "write", "delete"])
            } else {
                BTreeSet::from([*level])
            };
            meaning == *operations
                || (meaning.is_superset(operations) && (has_stale_groups() || is_incomplete()))
        });
        let kind = format!(
            "the settings say {}, but {operations:?} works",
            levels.first().unwrap_or(&"nothing")
        );
        verdicts.require(
            is_shown || (levels.is_empty() && operations.is_empty()),
            &kind,
            || format!("{} on {target}, with {grants:?}", credential.label),
        );
    }
}

/// A team's members are those whom it names, and those for whom a provider's login still confirms one of its groups.
fn check_membership(
    evidence: &Evidence<'_>,
    view: &Value,
    credential: &Credential,
    team: &Value,
    verdicts: &mut Verdicts,
) {
    let now_s = evidence.company.conclave.now_s();
    let is_named = settings::named_member(team, &credential.entity).is_some_and(|user| {
        text(&user["until"])
            .parse::<Timestamp>()
            .ok()
            .is_none_or(|end| end.as_second() > now_s)
    });
    let accounts = evidence
        .company
        .accounts
        .iter()
        .filter(|account| account.entity == credential.entity);
    let confirmed_until_s = accounts
        .filter(|account| settings::has_group_of(team, account))
        .map(|account| account.expires_s)
        .max();
    let policy = format!("team-{}", text(&team["name"]));
    let has_team = items(&view["policies"]).iter().any(|held| held["name"] == policy);
    let kind = match (has_team, confirmed_until_s) {
        (false, _) => "a member lacks their team",
        (true, None) => "someone has a team that does not list them",
        (true, Some(_)) => "someone has a team through an expired login",
    };
    verdicts.require(
        has_team == (is_named || confirmed_until_s > Some(now_s)),
        kind,
        || {
            format!(
                "{} of {}, and {policy} with {:?}",
                credential.label,
                credential.entity,
                settings::lines(team)
            )
        },
    );
}
