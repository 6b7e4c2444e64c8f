//! The questions about the seal.

use crate::{
    options::Answers,
    plan::{Draft, read_ca, read_user_text},
    prompt::{Prompter, given, reject_unused},
    settings::{SEAL_KEY, parse_service_url},
};
use conclave_cli_io::CliError;
use conclave_config::{AwsKmsSeal, TransitSeal};
use conclave_types::credential;
use zeroize::Zeroizing;

const QUESTION: &str = "How do the nodes unseal? awskms (AWS KMS), transit (Vault or OpenBao) and command (a program, such as \
     for an HSM) are for production. shares (unseal keys) and file (a key file on each host) do not pass `conclave doctor \
     --production`.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum SealKind {
    AwsKms,
    Transit,
    Command,
    Shares,
    File,
}

pub(crate) fn choose(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.seal_answers;
    let kind = prompter.require(("--seal", &options.seal), QUESTION, |text| match text {
        "awskms" => Ok(SealKind::AwsKms),
        "transit" => Ok(SealKind::Transit),
        "command" => Ok(SealKind::Command),
        "shares" => Ok(SealKind::Shares),
        "file" => Ok(SealKind::File),
        _ => Err("expected awskms, transit, command, shares or file".to_owned()),
    })?;
    if kind != SealKind::AwsKms {
        let unused = [
            ("--kms-key", options.kms_key.is_some()),
            ("--kms-endpoint", options.kms_endpoint.is_some()),
        ];
        reject_unused(&unused, "--seal awskms")?;
    }
    if kind != SealKind::Transit {
        let unused = [
            ("--transit-address", options.transit_address.is_some()),
            ("--transit-key", options.transit_key.is_some()),
            ("--transit-token-file", options.transit_token_file.is_some()),
            ("--transit-ca", options.transit_ca.is_some()),
        ];
        reject_unused(&unused, "--seal transit")?;
    }
    if kind != SealKind::Command {
        let unused = [
            ("--seal-program", options.seal_program.is_some()),
            ("--seal-arg", !options.seal_arg.is_empty()),
        ];
        reject_unused(&unused, "--seal command")?;
    }
    match kind {
        SealKind::AwsKms => return choose_kms(answers, prompter, draft),
        SealKind::Transit => return choose_transit(answers, prompter, draft),
        SealKind::Command => return choose_command(answers, prompter, draft),
        SealKind::Shares => {
            prompter.warn_about_production("key holders must unseal each node after every start");
            draft.settings.set("seal.shares", true);
        }
        SealKind::File => {
            prompter.warn_about_production(
                "a stolen disk would have both the data and the key file, unless you put them on different file systems",
            );
            draft.settings.set("seal.key_file", format!("keys/{SEAL_KEY}"));
        }
    }
    Ok(())
}

fn choose_kms(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.seal_answers;
    let question = "What is the ARN of the KMS key?";
    let (key, region) = prompter.require(("--kms-key", &options.kms_key), question, |text| {
        let seal = AwsKmsSeal {
            key: text.to_owned(),
            endpoint: None,
        };
        let (_, region) = seal.partition_and_region().map_err(without_key)?;
        Ok((text.to_owned(), region.to_owned()))
    })?;
    draft.settings.set("seal.awskms.main.key", key);
    draft.kms_region = Some(region);
    let endpoint = given(("--kms-endpoint", &options.kms_endpoint), |text| {
        parse_service_url(text, false)
    })?;
    if let Some(endpoint) = endpoint {
        draft.settings.set("seal.awskms.main.endpoint", endpoint);
    }
    Ok(())
}

fn choose_transit(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.seal_answers;
    let address = prompter.require(
        ("--transit-address", &options.transit_address),
        "What is the URL of Vault or OpenBao?",
        |text| parse_service_url(text, false),
    )?;
    let question = "What is the name of the transit key?";
    let key = prompter.require(("--transit-key", &options.transit_key), question, |text| {
        let seal = TransitSeal {
            address: address.clone(),
            key: text.to_owned(),
            token_file: Some("token".into()),
            ..TransitSeal::default()
        };
        seal.validate().map_err(without_key)?;
        Ok(seal.key)
    })?;
    draft.settings.set("seal.transit.main.address", address);
    draft.settings.set("seal.transit.main.key", key);
    if options.transit_token_file.is_some() || !answers.sets("seal.transit.main.auth") {
        let token = prompter.require(
            ("--transit-token-file", &options.transit_token_file),
            "Which file has the nodes' Vault token? It is copied to every node.",
            read_token,
        )?;
        draft.add_file("seal.transit.main.token_file", "transit-token", token);
    }
    let ca = prompter.offer(
        ("--transit-ca", &options.transit_ca),
        options.transit_address.is_none(),
        "Which PEM file has the server's CA? Press Enter for the hosts' system CAs.",
        read_ca,
    )?;
    if let Some(ca) = ca {
        draft.add_file("seal.transit.main.authority", "transit-ca.pem", ca);
    }
    Ok(())
}

fn choose_command(answers: &Answers, prompter: &mut Prompter, draft: &mut Draft) -> Result<(), CliError> {
    let options = &answers.seal_answers;
    let program = prompter.require(
        ("--seal-program", &options.seal_program),
        "What is the program's path on the hosts?",
        |text| match text.starts_with('/') {
            true => Ok(text.to_owned()),
            false => Err("expected an absolute path".to_owned()),
        },
    )?;
    let mut arguments = options.seal_arg.clone();
    let is_asked = options.seal_program.is_none() && arguments.is_empty();
    let question = "What is its next argument? Press Enter if there is none.";
    let as_text = |text: &str| Ok(text.to_owned());
    while let Some(argument) = prompter.offer(("--seal-arg", &None), is_asked, question, as_text)? {
        arguments.push(argument);
    }
    draft.settings.set("seal.command.main.program", program);
    draft.settings.set("seal.command.main.args", arguments);
    Ok(())
}

fn read_token(path: &str) -> Result<Zeroizing<Vec<u8>>, String> {
    let text = read_user_text(path)?;
    let token = credential::parse(&text).ok_or_else(|| format!("{path} must have only the token"))?;
    Ok(Zeroizing::new(token.as_bytes().to_vec()))
}

/// Removes the configuration key from a message, which is shown after the option's name instead.
fn without_key(message: String) -> String {
    message.trim_start_matches("key: ").to_owned()
}
