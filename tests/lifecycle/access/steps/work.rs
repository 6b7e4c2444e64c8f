//! People and applications use their access.

use super::{Outcome, Step};
use crate::{
    access::{
        company::{Company, Credential, Secret},
        probes::{DATABASE_ROLE, DIRECTORIES, PKI_ROLE, TRANSIT_KEY},
    },
    conclave::{Response, block_on, text},
    dice::Dice,
};
use conclave_testkit::setec::Setec;
use serde_json::{Value, json};

pub(super) const STEPS: &[Step] = &[
    Step::new("read", 7, read),
    Step::new("write", 3, write),
    Step::new("rotate", 1, rotate),
    Step::new("share", 1, share),
    Step::new("create a child token", 1, create_token),
    Step::new("create a secret ID", 2, create_secret_id),
    Step::new("obtain a database user", 4, obtain_database_user),
    Step::new("obtain a certificate", 3, obtain_certificate),
    Step::new("encrypt", 1, |company, dice| {
        done(
            first_who_can(
                company,
                dice,
                &format!("/v1/{TRANSIT_KEY}"),
                json!({"plaintext": "e30="}),
            )?
            .1,
        )
    }),
    Step::new("run doctor", 2, |company, _| {
        let outcome = done(company.conclave.run("doctor"))?;
        Some(Outcome {
            declares_health: true,
            ..outcome
        })
    }),
];

fn done(response: Response) -> Option<Outcome> {
    Some(Outcome::of(response).personal())
}

/// Sends a request with one token after another, until it is allowed.
pub(super) fn first_who_can(
    company: &Company,
    dice: &mut Dice,
    path: &str,
    body: Value,
) -> Option<(usize, Response)> {
    let credentials = company
        .credentials
        .iter()
        .enumerate()
        .map(|item| (item.1.label.clone(), item));
    dice.shuffle(credentials)
        .into_iter()
        .find_map(|(index, credential)| {
            let Secret::Token(token) = &credential.secret else {
                return None;
            };
            let response = Some(company.conclave.request(token, path, body.clone()))
                .filter(|response| response.is_success)?;
            company
                .conclave
                .note(format!("{} calls {path}", credential.label));
            Some((index, response))
        })
}

/// One holder reads all that their credentials can.
fn read(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let holder = dice.choose(
        company
            .credentials
            .iter()
            .map(|credential| (credential.holder.clone(), &credential.holder)),
    )?;
    let (conclave, mut has_read) = (&company.conclave, false);
    for (index, credential) in company.credentials.iter().enumerate() {
        if credential.holder != *holder || !credential.can_call() || !company.works(credential) {
            continue;
        }
        for directory in DIRECTORIES {
            let fields = match &credential.secret {
                Secret::Token(token) => conclave
                    .vault(token, &directory.route("data", "db"), Value::Null)
                    .json["data"]["data"]
                    .clone(),
                Secret::ClientCertificate(identity) => {
                    let request = json!({"Name": format!("{}db", directory.prefix)});
                    let response =
                        block_on(Setec::new(&conclave.cluster, Some(identity)).json("get", request));
                    if response.status != 200 {
                        continue;
                    }
                    // A secret with only the field `value` is returned without its name.
                    let value = String::from_utf8(response.value().0).expect("text");
                    serde_json::from_str(&value).unwrap_or_else(|_| json!({"value": value}))
                }
                _ => continue,
            };
            if let Some(value) = fields["value"].as_str() {
                conclave.note(format!("{} reads {}db", credential.label, directory.path()));
                company.seen.insert((index, value.to_owned()));
                has_read = true;
            }
        }
    }
    has_read.then(|| Outcome::event(true).personal())
}

fn write(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let directory = dice.pick(&DIRECTORIES[..4]);
    let (path, value) = (
        format!("/v1/{}", directory.route("data", "db")),
        company.new_value(directory),
    );
    let (token, response) = first_who_can(company, dice, &path, json!({"data": {"value": value}}))?;
    company.seen.insert((token, value));
    done(response)
}

/// Replaces the value, or only another field of the secret.
fn rotate(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (directory, field) = (dice.pick(&DIRECTORIES), dice.pick(&["value", "host"]));
    let path = directory.route("data", "db");
    let mut fields = company.conclave.read(&path).ok()?["data"]["data"].take();
    fields[field] = company.new_value(directory).into();
    company
        .conclave
        .note(format!("the administrator replaces the field {field} of {path}"));
    done(company.conclave.write(&path, json!({"data": fields})))
}

fn share(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let (recipient, _) = first_who_can(company, dice, "/v1/auth/token/lookup-self", Value::Null)?;
    let Secret::Token(token) = &company.credentials[recipient].secret else {
        return None;
    };
    let conclave = &company.conclave;
    let link = conclave.run(&format!(
        "share --secret {}db --field value",
        dice.pick(&DIRECTORIES[..3]).prefix
    ));
    conclave.write_file("link", text(&link.json["link"]));
    let output = conclave
        .command("share open --file link")
        .env("CONCLAVE_TOKEN", token)
        .output()
        .expect("the CLI runs");
    assert!(output.status.success(), "{output:?}");
    conclave.note("that token opens the link".to_owned());
    company.received.insert((
        recipient,
        String::from_utf8_lossy(&output.stdout).trim().to_owned(),
    ));
    done(link)
}

fn create_token(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    obtain(
        company,
        dice,
        "auth/token/create",
        json!({}),
        "/auth/accessor",
        &|json| Secret::Token(text(&json["auth"]["client_token"]).to_owned()),
    )
}

fn create_secret_id(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    let role = company.conclave.read("auth/approle/role/batch/role-id").ok()?;
    obtain(
        company,
        dice,
        "auth/approle/role/batch/secret-id",
        json!({}),
        "/data/secret_id_accessor",
        &|json| {
            Secret::AppRole(
                json!({"role_id": role["data"]["role_id"], "secret_id": json["data"]["secret_id"]}),
            )
        },
    )
}

fn obtain_database_user(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    obtain(company, dice, DATABASE_ROLE, Value::Null, "/lease_id", &|json| {
        Secret::DatabaseUser(json["data"].clone())
    })
}

fn obtain_certificate(company: &mut Company, dice: &mut Dice) -> Option<Outcome> {
    obtain(
        company,
        dice,
        PKI_ROLE,
        json!({"common_name": "www.example.com"}),
        "/data/serial_number",
        &|json| Secret::ServerCertificate(json["data"].clone()),
    )
}

fn obtain(
    company: &mut Company,
    dice: &mut Dice,
    path: &str,
    body: Value,
    id_pointer: &str,
    secret: &dyn Fn(&Value) -> Secret,
) -> Option<Outcome> {
    let (index, response) = first_who_can(company, dice, &format!("/v1/{path}"), body)?;
    let parent = &company.credentials[index];
    company.credentials.push(Credential {
        label: format!(
            "{}'s credential {} from {path}",
            parent.holder, company.step_number
        ),
        holder: parent.holder.clone(),
        id: text(response.json.pointer(id_pointer).expect("an ID")).to_owned(),
        secret: secret(&response.json),
        account: parent.account,
        entity: parent.entity.clone(),
        parent: Some(index),
    });
    done(response)
}
