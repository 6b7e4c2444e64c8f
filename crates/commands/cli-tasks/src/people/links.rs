//! `conclave user link` and `unlink`: show the node's plan, ask, and have the node carry it out for the IDs in the plan.

use super::views::identity;
use crate::{
    effective,
    report::{self, query, run_task},
};
use clap::Args;
use conclave_cli_connection::vault::{NamespaceArgs, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line},
};
use conclave_proto::tasks::people::{LinkRequest, LinkResult};

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct LinkArgs {
    /// An ID, name, email address or login
    person: String,
    /// A login as auth/MOUNT/NAME, or a certificate such as cn:ada. To link, also another person
    login: String,
    /// Show what would be changed
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

impl LinkArgs {
    pub(super) async fn run(
        &self,
        session: &VaultSession,
        is_link: bool,
        format: Format,
    ) -> Result<(), CliError> {
        let (route, verb, preposition) = match is_link {
            true => ("people/link", "Link", "to"),
            false => ("people/unlink", "Unlink", "from"),
        };
        let mut request = LinkRequest {
            person: self.person.clone(),
            login: self.login.clone(),
            dry_run: true,
        };
        let mut result: LinkResult = query(session, route, &request).await?;
        if !self.dry_run && !result.report.steps.is_empty() {
            let LinkResult {
                report,
                person,
                login,
            } = result;
            effective::warn_of_widening(session, report.access_changes.as_ref());
            let mut lines: Vec<String> = report.warnings.iter().map(|warning| one_line(warning)).collect();
            lines.push(effective::changes_text(report.access_changes.as_ref(), true));
            lines.push(one_line(&format!(
                "{verb} {login} {preposition} {} ({})?",
                person.name, person.id
            )));
            lines.retain(|line| !line.is_empty());
            self.confirmation.require(&lines.join("\n"))?;
            (request.person, request.login, request.dry_run) = (person.id, login, false);
            result = run_task(session, route, &request).await?;
        }
        result.report.dry_run = self.dry_run;
        let mut paragraphs = vec![identity(&result.person)];
        paragraphs.extend(
            result
                .report
                .steps
                .is_empty()
                .then(|| "It is already linked.".to_owned()),
        );
        report::print_result(&result, &result.report, format, paragraphs)
    }
}
