//! Secrets and configuration change through several APIs, changes are undone, and the cluster has its accidents.

use super::{
    Site,
    truth::{GROUP_PATH, MARKER, PEOPLE, POLICY_PATH, ROLE_PATH, SECRETS, Truth},
};
use crate::{
    conclave::{block_on, items, text},
    dice::Dice,
};
use serde_json::{Value, json};

type Step = crate::theme::Step<fn(&mut Site, &mut Dice) -> Option<()>>;

pub(super) const STEPS: &[Step] = &[
    Step::new("put a secret", 5, |site, dice| {
        let data = json!({"data": {"password": site.new_secret()}});
        site.write(&format!("secret/data/{}", dice.pick(&SECRETS)), data)
    }),
    Step::new("stage a version", 2, |site, dice| {
        site.conclave
            .write_file("value", &json!({"password": site.new_secret()}).to_string());
        site.conclave
            .run(&format!("put {} --file value", dice.pick(&SECRETS)))
            .ok()
            .map(drop)
    }),
    Step::new("roll back", 2, |site, dice| {
        site.run_on_secret("secret rollback", dice)
    }),
    Step::new("soft-delete a version", 1, |site, dice| {
        site.run_on_secret("secret soft-delete", dice)
    }),
    Step::new("restore a version", 1, |site, dice| {
        site.run_on_secret("secret restore", dice)
    }),
    Step::new("destroy a secret", 1, |site, dice| {
        site.run_on_secret("secret destroy --yes", dice)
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
    Step::new("return secrets to an earlier time", 2, undo_to_earlier_time),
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

    fn run_on_secret(&self, command: &str, dice: &mut Dice) -> Option<()> {
        self.conclave
            .run(&format!("{command} {}", dice.pick(&SECRETS)))
            .ok()
            .map(drop)
    }

    /// Executes an undo's plan, and returns the objects that it lists as not undone.
    fn undo(&self, mut request: Value) -> Option<Vec<String>> {
        self.conclave.note(format!("undo {request}"));
        request["dry_run"] = true.into();
        let mut report = self.conclave.task("undo", request.clone()).ok()?;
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
        Some(listed.map(|item| text(&item["subject"]).to_owned()).collect())
    }
}

/// The state must be that from before the change, unless the undo lists something.
fn undo_last_change(site: &mut Site, _: &mut Dice) -> Option<()> {
    let change = site.history(json!({"limit": 1}))["changes"][0].take();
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
        .is_some_and(|listed| !listed.is_empty() || truth == *before);
    site.undo_verdicts
        .require(is_undone, "a change is neither undone nor listed", || {
            format!("{change}: listed {listed:?}; before {before:?}; now {truth:?}")
        });
    Some(())
}

/// Each secret must be as it was then, or be listed. An undo may refuse a time before a gap.
fn undo_to_earlier_time(site: &mut Site, dice: &mut Dice) -> Option<()> {
    let (time_ms, earlier) = &site.snapshots[(dice.roll() % site.snapshots.len() as u64) as usize];
    let listed = site.undo(json!({"to_ms": time_ms, "secrets": {"prefix": "app/"}, "delete_new": true}))?;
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
