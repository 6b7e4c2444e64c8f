//! `conclave user offboard`: shows the node's plan, asks, and has the node carry it out for the ID in the plan.

use super::views::{bullets, credential_table, identity, question_table};
use crate::report::{command_line, run_task};
use clap::Args;
use conclave_cli_connection::{
    location::{full_path, shell_word},
    vault::{NamespaceArgs, VaultSession},
};
use conclave_cli_io::{
    CliError,
    input::confirm_on_terminal,
    output::{Format, escape_invisible, one_line, print_stderr, table},
};
use conclave_proto::{
    printed_name,
    reports::time_cell,
    tasks::people::{CREATED_MAX, OffboardRequest, OffboardResult, RemainingAccess, RotationItem},
    views::MountDescription,
};
use conclave_types::plural::counted;
use std::io::{self, IsTerminal};

/// Disable a person, revoke their credentials, and list what must be rotated
///
/// It covers all linked logins, and revokes their tokens, console sessions and SSH user certificates. Their other
/// certificates, and the credentials that they created for others, are listed, and revoked only if you confirm them.
/// Repeating the command is safe, and finishes an interrupted run.
/// `conclave user enable` lets them log in again.
#[derive(Args, Debug)]
#[command(mut_arg("timeout_s", |argument| argument.default_value("150s")))]
pub(super) struct Offboard {
    /// An ID, name, email address or login
    person: String,
    /// Also revoke this credential that they created, by its ID in the list. Can be repeated
    #[arg(long = "revoke", value_name = "ID")]
    revoked_ids: Vec<String>,
    /// Also revoke all listed credentials, except those with a caution, such as other users' passwords and CA certificates
    #[arg(long)]
    revoke_created: bool,
    /// Do not revoke their SSH user certificates
    #[arg(long, conflicts_with = "revoke_created")]
    keep_ssh_certificates: bool,
    /// Close an open question that does not concern them, such as auth/github/. Can be repeated
    #[arg(long, value_name = "ID")]
    rule_out: Vec<String>,
    /// Show what would be done
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. This confirms no credential that they created
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

impl Offboard {
    pub(super) async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let mut request = OffboardRequest {
            person: self.person.clone(),
            revoke: self.revoked_ids.clone(),
            rule_out: self.rule_out.clone(),
            keep_ssh_certificates: self.keep_ssh_certificates,
            dry_run: true,
        };
        let mut plan = send(session, &request).await?;
        let is_plan_full = plan.created.len() + plan.revoked.len() >= CREATED_MAX;
        if self.revoke_created {
            select_created(&mut plan);
        }
        if self.dry_run {
            return print_result(session, &plan, format).await;
        }
        if !self.yes {
            self.confirm(session, &mut plan)?;
        }
        request
            .revoke
            .extend(plan.revoked.into_iter().map(|credential| credential.id));
        (request.person, request.dry_run) = (plan.person.id, false);
        let result = send(session, &request).await?;
        print_result(session, &result, format).await?;
        let has_more = result
            .created
            .iter()
            .any(|credential| credential.caution.is_none());
        let problem = match result.failures.len() {
            // The plan lists a limited number, and the person could create more until they were disabled.
            0 if self.revoke_created && (has_more || is_plan_full) => {
                "they may have created more than the plan listed".to_owned()
            }
            0 => return Ok(()),
            count => format!("{count} of the confirmed revocations failed"),
        };
        Err(CliError::Other(format!(
            "{} is disabled, but {problem}; repeat the command to finish",
            one_line(&result.person.name)
        )))
    }

    fn confirm(&self, session: &VaultSession, plan: &mut OffboardResult) -> Result<(), CliError> {
        let question = format!(
            "Offboard {} ({})? An application that uses a token of theirs, or a child of one, stops working.",
            one_line(&plan.person.name),
            plan.person.id
        );
        if !io::stdin().is_terminal() {
            return Err(CliError::Usage(format!(
                "{question} Standard input is not a terminal, so add --yes to confirm. --dry-run shows the plan."
            )));
        }
        print_stderr(&format!("{}\n", credential_sections(session, plan).join("\n\n")));
        confirm_on_terminal(&question)?;
        let count = plan
            .created
            .iter()
            .filter(|credential| credential.caution.is_none())
            .count();
        let question =
            format!("Also revoke {count} of the credentials that they created? What uses them will fail.");
        if count > 0 && self.revoked_ids.is_empty() && confirm_on_terminal(&question).is_ok() {
            select_created(plan);
        }
        Ok(())
    }
}

/// The node may work for two minutes, so the request is not repeated at another node after a part of that time.
async fn send(session: &VaultSession, request: &OffboardRequest) -> Result<OffboardResult, CliError> {
    run_task(session, "people/offboard", request).await
}

/// Plans to revoke the created credentials that need no individual decision.
fn select_created(plan: &mut OffboardResult) {
    let selected = plan
        .created
        .extract_if(.., |credential| credential.caution.is_none());
    plan.revoked.extend(selected);
}

async fn print_result(
    session: &VaultSession,
    result: &OffboardResult,
    format: Format,
) -> Result<(), CliError> {
    result
        .report
        .warnings
        .iter()
        .for_each(|warning| format.warn(warning));
    // The checklist has paths from the root namespace. A mount that is not found leaves them as they are.
    let mounts = session.client().mounts(None).await.unwrap_or_default();
    format.print(result, || {
        let mut sections = credential_sections(session, result);
        sections.extend(bullets("Failed:", &result.failures));
        let remaining: Vec<String> = result.remaining.iter().map(|access| describe_remaining(session, access)).collect();
        sections.extend(bullets("Access that may remain:", &remaining));
        sections.extend(bullets("Reconciliation of their databases and AWS accounts:", &result.reconciliations));
        if !result.open_questions.is_empty() {
            sections.push(format!(
                "Open questions:\n{}\nLink what is theirs with `{}`. Then repeat this command, with --rule-out ID for each of the others.",
                question_table(session, &result.open_questions),
                command_line(session, &["user", "link", &result.person.id, "LOGIN"])
            ));
        }
        sections.push("Client certificates are found by name. Link any that they hold under another one.".to_owned());
        sections.extend(bullets("Unknown:", &result.unknown));
        sections.push(checklist(result, &mounts));
        escape_invisible(&sections.join("\n\n"))
    })
}

/// Who it is, and what becomes of their credentials.
fn credential_sections(session: &VaultSession, result: &OffboardResult) -> Vec<String> {
    let (is_plan, count) = (result.report.dry_run, result.token_count);
    let tokens = counted(count, "token");
    let summary = match (is_plan, result.person.is_disabled) {
        (true, false) => format!("Would disable them, and revoke {tokens} with all console sessions."),
        (true, true) => {
            format!("They are already disabled. Would revoke {tokens} with all console sessions.")
        }
        (false, _) => format!("They are disabled. Revoked {tokens} with all console sessions."),
    };
    let mut sections = vec![identity(&result.person), summary];
    if !result.revoked.is_empty() {
        let heading = if is_plan {
            "Would also revoke:"
        } else {
            "Also revoked:"
        };
        sections.push(format!("{heading}\n{}", credential_table(&result.revoked)));
    }
    if !result.created.is_empty() {
        sections.push(format!(
            "Created by them, and still valid:\n{}\nTo revoke one: conclave user offboard {}{} --revoke ID",
            credential_table(&result.created),
            shell_word(&result.person.id),
            session.namespace_option(session.namespace())
        ));
    }
    sections
}

fn describe_remaining(session: &VaultSession, access: &RemainingAccess) -> String {
    match access.namespace.as_deref() {
        Some("") if session.namespace().is_some() => {
            format!("{} in the root namespace: {}", access.name, access.advice)
        }
        None | Some("") => format!("{}: {}", access.name, access.advice),
        Some(namespace) => format!("{} in namespace {namespace}: {}", access.name, access.advice),
    }
}

/// The name that `put` takes for a secret's full path.
fn secret_name(path: &str, mounts: &[MountDescription]) -> String {
    let name = mounts
        .iter()
        .filter(|mount| mount.kv_version.is_some())
        .find_map(|mount| {
            let mount_path = full_path(mount);
            Some(printed_name::format(
                &mount_path,
                mount.is_default,
                path.strip_prefix(&mount_path)?,
            ))
        });
    name.unwrap_or_else(|| path.to_owned())
}

fn checklist(result: &OffboardResult, mounts: &[MountDescription]) -> String {
    let row = |item: &RotationItem| {
        let rotate = if item.is_certain { "yes" } else { "check" };
        [
            one_line(&secret_name(&item.path, mounts)),
            rotate.to_owned(),
            time_cell(item.last_ms),
            one_line(&item.reason),
        ]
    };
    let list = match result.rotate.as_deref() {
        None => " unknown".to_owned(),
        Some([]) if !result.open_questions.is_empty() => " unknown while a question is open".to_owned(),
        Some([]) if result.unknown.is_empty() => " none".to_owned(),
        Some([]) => " none found, but see what is unknown".to_owned(),
        Some(items) => {
            let rows: Vec<_> = items.iter().map(row).collect();
            format!("\n{}", table(["SECRET", "ROTATE", "LAST", "REASON"], &rows))
        }
    };
    let mut text = format!("Secrets to rotate:{list}");
    for identity in result
        .other_exposure_identities
        .iter()
        .chain([&result.exposure_identity])
    {
        text += &format!("\nDetails: conclave report exposure {}", shell_word(identity));
    }
    text
}
