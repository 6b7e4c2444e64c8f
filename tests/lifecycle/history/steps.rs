//! Secrets and configuration change through several APIs, changes are undone, and the cluster has its accidents.

use super::{
    Site,
    rollback::roll_back,
    truth::{GROUP_PATH, MARKER, PEOPLE, POLICY_PATH, ROLE_PATH, SECRETS, Truth},
};
use crate::{
    conclave::{block_on, items, text},
    dice::Dice,
};
use serde_json::{Value, json};

pub(super) type Step = crate::theme::Step<fn(&mut Site, &mut Dice) -> Option<()>>;

pub(super) const STEPS: &[Step] = &[
    Step::new("put a secret", 5, |site, dice| {
        site.put(dice.pick(&SECRETS), &site.new_secret())
    }),
    Step::new("stage a version", 2, |site, dice| {
        site.stage(dice.pick(&SECRETS), &site.new_secret())
    }),
    Step::new("roll back", 2, |site, dice| {
        if site.has_history() {
            roll_back(site, dice.pick(&SECRETS))
        } else {
            site.conclave
                .run(&format!("rollback {}", dice.pick(&SECRETS)))
                .ok()
                .map(drop)
        }
    }),
    Step::new("soft-delete a version", 1, |site, dice| {
        site.run_on_secret("secret soft-delete", "delete --soft", dice)
    }),
    Step::new("restore a version", 1, |site, dice| {
        site.run_on_secret("secret restore", "undelete", dice)
    }),
    Step::new("destroy a secret", 1, |site, dice| {
        site.run_on_secret("secret destroy --yes", "delete --yes", dice)
    }),
    Step::new("write a policy", 2, |site, dice| {
        let (pattern, capability) = (
            dice.pick(&["app/*", "app/a", "app/b"]),
            dice.pick(&["read", "update", "delete"]),
        );
        let policy = format!(
            r#"path "secret/data/{pattern}" {{ capabilities = ["{capability}"] }} # {}"#,
            site.step_number
        );
        site.write(POLICY_PATH, json!({"policy": policy}))
    }),
    Step::new("change a group's members", 2, |site, dice| {
        let id_of = |name| {
            site.conclave
                .read(&format!("identity/entity/name/{name}"))
                .expect()["data"]["id"]
                .take()
        };
        let ids: Vec<Value> = PEOPLE.into_iter().filter(|_| dice.one_in(2)).map(id_of).collect();
        site.write(GROUP_PATH, json!({"member_entity_ids": ids}))
    }),
    Step::new("change a role", 2, |site, dice| {
        site.write(
            ROLE_PATH,
            json!({"token_policies": [format!("p{}", site.step_number), dice.pick(&["web", "other"])]}),
        )
    }),
    Step::new("set a password", 1, |site, dice| {
        let user = json!({"password": site.new_secret(), "token_policies": [dice.pick(&["web", "other"])]});
        site.write("auth/userpass/users/ada", user)
    }),
    Step::new("undo the last change", 4, undo_last_change),
    Step::new("return secrets to an earlier time", 2, |site, dice| {
        let (time_ms, earlier) = site.pick_snapshot(dice, |time_ms| time_ms >= site.origin.time_ms)?;
        return_secrets(site, time_ms, &earlier)
    }),
    Step::new("rotate the encryption keys", 1, |site, _| {
        site.conclave.run("seal rotate --wait").expect();
        Some(())
    }),
    Step::new("kill the leader", 1, |site, _| {
        let leader = block_on(site.conclave.cluster.leader());
        site.conclave.crash(leader);
        Some(())
    }),
    Step::new("restore a backup", 1, |site, _| {
        let file = site.conclave.back_up(site.step_number)?;
        site.write(POLICY_PATH, json!({"policy": "# lost by the restore\n"}))?;
        site.remember();
        site.conclave.restore(&file);
        Some(())
    }),
];

impl Site {
    fn new_secret(&self) -> String {
        format!("{MARKER}-{}", self.step_number)
    }

    fn write(&self, path: &str, body: Value) -> Option<()> {
        self.conclave.note(format!("{path} is written: {body}"));
        self.conclave.write(path, body).expect();
        Some(())
    }

    pub(super) fn put(&self, name: &str, value: &str) -> Option<()> {
        self.write(
            &format!("secret/data/{name}"),
            json!({"data": {"password": value}}),
        )
    }

    pub(super) fn stage(&self, name: &str, value: &str) -> Option<()> {
        self.conclave
            .write_file("value", &json!({"password": value}).to_string());
        self.conclave
            .run(&format!("put {name} --file value"))
            .ok()
            .map(drop)
    }

    pub(super) fn pick_snapshot(
        &self,
        dice: &mut Dice,
        is_eligible: impl Fn(u64) -> bool,
    ) -> Option<(u64, Truth)> {
        let snapshots: Vec<_> = self
            .snapshots
            .iter()
            .filter(|(time_ms, _)| is_eligible(*time_ms))
            .collect();
        (!snapshots.is_empty()).then(|| dice.pick(&snapshots).clone())
    }

    fn run_on_secret(&self, command: &str, released_command: &str, dice: &mut Dice) -> Option<()> {
        let command = if self.has_history() {
            command
        } else {
            released_command
        };
        self.conclave
            .run(&format!("{command} {}", dice.pick(&SECRETS)))
            .ok()
            .map(drop)
    }

    /// Executes an undo's plan, and returns the objects that it lists as not undone, or why it has no plan.
    fn undo(&self, mut request: Value) -> Result<Vec<String>, String> {
        self.conclave.note(format!("undo {request}"));
        request["dry_run"] = true.into();
        let response = self.conclave.task("undo", request.clone());
        if !response.is_success {
            return Err(response.text);
        }
        let mut report = response.json;
        if !items(&report["steps"]).is_empty() {
            (request["dry_run"], request["plan"]) = (false.into(), report["plan"].take());
            request["skip_changed"] = true.into();
            report = self.conclave.task("undo", request).expect();
        }
        let failed_steps = items(&report["steps"])
            .iter()
            .filter(|step| step["state"] != "done");
        let listed = items(&report["obstacles"])
            .iter()
            .chain(items(&report["conflicts"]))
            .chain(failed_steps);
        Ok(listed.map(|item| text(&item["subject"]).to_owned()).collect())
    }

    /// Returns the selected objects to a time. The undo may reject that only by naming a gap since then.
    fn undo_to(&mut self, time_ms: u64, mut request: Value) -> Option<Vec<String>> {
        (request["to_ms"], request["delete_new"]) = (time_ms.into(), true.into());
        let result = self.undo(request);
        if let Err(error) = &result {
            let gaps = self.history(json!({"since_ms": time_ms, "limit": 1}))["gaps"].take();
            let names_gap = items(&gaps)
                .iter()
                .any(|gap| error.contains(text(&gap["message"])));
            self.undo_verdicts
                .require(names_gap, "it rejects a time and names no gap", || {
                    format!("at {time_ms}: {error}; gaps: {gaps}")
                });
        }
        result.ok()
    }
}

/// The state must be that from before the change, unless the undo lists something.
fn undo_last_change(site: &mut Site, _: &mut Dice) -> Option<()> {
    // History is empty after an upgrade, until the first change.
    let change = site.history(json!({"limit": 1}))["changes"].get(0)?.clone();
    let [.., (before_ms, before), (after_ms, _)] = site.snapshots.as_slice() else {
        return None;
    };
    let changes = site.history(json!({"since_ms": before_ms}))["changes"].take();
    if before_ms >= after_ms || items(&changes).len() != 1 {
        return None;
    }
    let listed = site.undo(json!({"change": change["id"]}));
    let truth = Truth::read(&site.conclave);
    let is_undone = listed
        .as_ref()
        .is_ok_and(|listed| !listed.is_empty() || truth == *before);
    site.undo_verdicts
        .require(is_undone, "a change is neither undone nor listed", || {
            format!("{change}: listed {listed:?}; before {before:?}; now {truth:?}")
        });
    Some(())
}

/// The policy must be as it was then, or be listed.
pub(super) fn return_policy(site: &mut Site, time_ms: u64, earlier: &Truth) -> Option<()> {
    let listed = site.undo_to(
        time_ms,
        json!({"configuration": {"kind": "policy", "name": "web"}}),
    )?;
    let truth = Truth::read(&site.conclave);
    let is_undone = truth.policy == earlier.policy || !listed.is_empty();
    site.undo_verdicts
        .require(is_undone, "a policy is neither restored nor listed", || {
            format!("at {time_ms}: then {earlier:?}; now {truth:?}")
        });
    Some(())
}

/// Each secret must be as it was then, or be listed.
pub(super) fn return_secrets(site: &mut Site, time_ms: u64, earlier: &Truth) -> Option<()> {
    let listed = site.undo_to(time_ms, json!({"secrets": {"prefix": "app/"}}))?;
    let truth = Truth::read(&site.conclave);
    for name in SECRETS {
        let is_undone =
            truth.secrets.get(name) == earlier.secrets.get(name) || listed.iter().any(|item| item == name);
        site.undo_verdicts
            .require(is_undone, "a secret is neither restored nor listed", || {
                format!("{name} at {time_ms}: listed {listed:?}; then {earlier:?}; now {truth:?}")
            });
    }
    Some(())
}
