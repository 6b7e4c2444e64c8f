//! The report for people: the same sections as aligned tables for a terminal, or as Markdown for a ticket.

use super::{Kind, ObjectRow, Report, Status, identifiers, permission_rows};
use crate::compare::Verdict;
use conclave_types::plural::counted;

/// One part of the report.
struct Section {
    title: &'static str,
    blocks: Vec<Block>,
}

enum Block {
    /// The first row has the headings.
    Table(Vec<Vec<String>>),
    Sentence(String),
    Commands(Vec<String>),
}

/// The number of rows that a terminal shows of a table that can have one for every secret or entity.
const TERMINAL_ROWS_MAX: usize = 200;

pub(super) fn table(report: &Report) -> String {
    let sections = sections(report, TERMINAL_ROWS_MAX).into_iter().map(|section| {
        let mut lines = vec![format!("{}:", section.title)];
        for block in section.blocks {
            let body = match block {
                Block::Table(rows) => aligned(rows),
                Block::Sentence(text) => vec![one_line(&text)],
                Block::Commands(commands) => commands,
            };
            lines.extend(body.iter().map(|line| format!("  {line}")));
        }
        lines.join("\n")
    });
    let mut parts: Vec<String> = sections.collect();
    parts.push(conclusion(report));
    parts.join("\n\n")
}

pub(super) fn markdown(report: &Report) -> String {
    let mut parts = vec!["# Vault import".to_owned(), escape_markdown(&conclusion(report))];
    for section in sections(report, usize::MAX) {
        parts.push(format!("## {}", section.title));
        parts.extend(section.blocks.into_iter().map(|block| match block {
            Block::Table(rows) => {
                let cells =
                    |row: &Vec<String>| row.iter().map(|cell| escape_markdown(cell)).collect::<Vec<_>>();
                let mut lines: Vec<String> = rows
                    .iter()
                    .map(|row| format!("| {} |", cells(row).join(" | ")))
                    .collect();
                lines.insert(1, format!("|{}", "---|".repeat(rows[0].len())));
                lines.join("\n")
            }
            Block::Sentence(text) => escape_markdown(&text),
            // Each line starts with a command's name, so none can close the fence.
            Block::Commands(commands) => format!("```sh\n{}\n```", commands.join("\n")),
        }));
    }
    parts.join("\n\n")
}

fn sections(report: &Report, rows_max: usize) -> Vec<Section> {
    let is_mount = |row: &&ObjectRow| row.kind <= Kind::AuthMount && !row.needs_attention();
    let is_unsupported = |row: &&ObjectRow| row.status == Status::Unsupported;
    let mut attention: Vec<&ObjectRow> = report
        .objects
        .iter()
        .filter(|row| row.needs_attention())
        .collect();
    attention.retain(|row| !is_unsupported(row));
    attention.sort_by_key(|row| row.status.failure().is_none());
    let mut attention = objects(report, attention, rows_max);
    if report.omitted_secrets > 0 {
        attention.push(Block::Sentence(format!(
            "{} more secrets are not listed.",
            report.omitted_secrets
        )));
    }
    let mut unsupported_blocks = unsupported_mounts(report);
    unsupported_blocks.extend(objects(
        report,
        report.objects.iter().filter(is_unsupported).collect(),
        usize::MAX,
    ));
    let sections = [
        ("Inventory", inventory(report)),
        (
            "Mounts",
            objects(report, report.objects.iter().filter(is_mount).collect(), rows_max),
        ),
        ("Not supported", unsupported_blocks),
        ("Manual steps", manual_steps(report)),
        ("Needs attention", attention),
        ("Import blocks", import_blocks(report, rows_max)),
        (
            "Identifiers that change",
            table_blocks(identifiers::headings(report), identifiers::rows(report), rows_max),
        ),
        ("Comparison", comparison(report, rows_max)),
        (
            "Notes",
            report.notes.iter().cloned().map(Block::Sentence).collect(),
        ),
    ];
    let sections = sections.into_iter().filter(|(_, blocks)| !blocks.is_empty());
    sections
        .map(|(title, blocks)| Section { title, blocks })
        .collect()
}

fn inventory(report: &Report) -> Vec<Block> {
    let rows = report.counts.iter().map(|(kind, statuses)| {
        let statuses = statuses.iter();
        let statuses = statuses.map(|(status, count)| format!("{count} {}", status.label(report.is_dry_run)));
        vec![kind.noun(2).to_owned(), statuses.collect::<Vec<_>>().join(", ")]
    });
    table_blocks(&["Kind", "Status"], rows.collect(), usize::MAX)
}

fn objects(report: &Report, rows: Vec<&ObjectRow>, rows_max: usize) -> Vec<Block> {
    let has_details = rows.iter().any(|row| !row.detail.is_empty());
    let headings = &["Object", "Status", "Detail"][..2 + usize::from(has_details)];
    let rows = rows.into_iter().map(|row| {
        let cells = [
            row.path.as_str(),
            row.status.label(report.is_dry_run),
            row.detail.as_str(),
        ];
        cells[..headings.len()]
            .iter()
            .map(|cell| (*cell).to_owned())
            .collect()
    });
    table_blocks(headings, rows.collect(), rows_max)
}

fn unsupported_mounts(report: &Report) -> Vec<Block> {
    let rows = report.unsupported_mounts.iter().map(|mount| {
        let policies = if mount.policies.is_empty() {
            "-".to_owned()
        } else {
            mount.policies.join(", ")
        };
        vec![mount.path.clone(), mount.engine.clone(), policies]
    });
    table_blocks(
        &["Mount", "Type", "Policies that mention it"],
        rows.collect(),
        usize::MAX,
    )
}

fn manual_steps(report: &Report) -> Vec<Block> {
    if report.steps.is_empty() {
        return Vec::new();
    }
    let introduction = "The source does not reveal these credentials. Supply them with --credentials or --terraform-state, or run these \
                        commands against Conclave after the import. Each .txt file holds one credential, without a final newline.";
    let commands = report.steps.iter().map(|step| one_line(&step.conclave_command));
    vec![
        Block::Sentence(introduction.to_owned()),
        Block::Commands(commands.collect()),
    ]
}

fn import_blocks(report: &Report, rows_max: usize) -> Vec<Block> {
    let rows = report.blocks.iter().map(|row| {
        let name = if row.name.is_empty() { "-" } else { &row.name };
        [row.mount.as_str(), name, row.state.label(), row.reason.as_str()]
            .map(str::to_owned)
            .to_vec()
    });
    table_blocks(&["Mount", "Name", "State", "Reason"], rows.collect(), rows_max)
}

fn comparison(report: &Report, rows_max: usize) -> Vec<Block> {
    let mut blocks = Vec::new();
    let values = &report.values;
    if values.secrets + values.different > 0 || values.overwritten.is_some() {
        let overwritten = values.overwritten.map(|count| format!(", {count} overwritten"));
        blocks.push(Block::Sentence(format!(
            "Secrets: {} equal ({}), {} different{}",
            values.secrets,
            counted(values.versions, "version"),
            values.different,
            overwritten.unwrap_or_default()
        )));
    }
    if values.verified_earlier > 0 {
        blocks.push(Block::Sentence(format!(
            "Equal secrets: {} compared now, {} verified earlier and unchanged (--compare-all reads them again)",
            values.compared_now, values.verified_earlier
        )));
    }
    if report.permissions.is_empty() {
        return blocks;
    }
    let verdicts = [
        Verdict::Same,
        Verdict::Narrower,
        Verdict::Unverifiable,
        Verdict::Wider,
    ];
    let counts =
        verdicts.map(|verdict| format!("{} {}", report.verdict_count(verdict), verdict_label(verdict)));
    let logins = match report.verdict_count(Verdict::LoginDiffers) {
        0 => String::new(),
        count => format!(", {count} whose login can differ"),
    };
    blocks.push(Block::Sentence(format!(
        "Permissions of roles, users and entities: {}{logins}",
        counts.join(", ")
    )));
    let rows = permission_rows::group(&report.permissions)
        .into_iter()
        .map(|difference| {
            let verdict = verdict_label(difference.verdict).to_owned();
            vec![
                verdict,
                difference.count.to_string(),
                difference.example(),
                difference.detail,
            ]
        });
    blocks.extend(table_blocks(
        &["In Conclave", "Objects", "For example", "Detail"],
        rows.collect(),
        rows_max,
    ));
    blocks
}

fn verdict_label(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Same => "equal",
        Verdict::LoginDiffers => "login can differ",
        Verdict::Narrower => "narrower",
        Verdict::Unverifiable => "unverifiable",
        Verdict::Wider => "wider",
    }
}

fn conclusion(report: &Report) -> String {
    let mut text = match (report.is_dry_run, report.result().is_ok()) {
        (true, true) => "Dry run: nothing was changed, and the import would succeed.",
        (true, false) => "Dry run: nothing was changed, and the import would be incomplete.",
        (false, true) => "The import is complete.",
        (false, false) => "The import is incomplete.",
    }
    .to_owned();
    match report.steps.len() {
        0 => {}
        1 => text += " 1 manual step remains.",
        steps => text += &format!(" {steps} manual steps remain."),
    }
    if report.objects.iter().any(|row| row.status == Status::Unverified) {
        text += " Some credentials from Terraform's state are unverified: test them before the cutover.";
    }
    let is_left_behind = |row: &ObjectRow| {
        matches!(
            (row.kind, row.status),
            (
                Kind::TransitKey | Kind::CaKey,
                Status::NotCopied | Status::Unsupported
            ) | (Kind::SecretsEngine, Status::NotCopied)
        )
    };
    if report.objects.iter().any(is_left_behind) {
        text += " Keys remain that only the source has: keep it until they are copied or replaced.";
    }
    let is_dynamic_part_left = |row: &ObjectRow| {
        matches!(row.kind, Kind::Connection | Kind::DynamicRole | Kind::StaticRole)
            && matches!(row.status, Status::NotCopied | Status::Unsupported)
    };
    if report.objects.iter().any(is_dynamic_part_left) {
        text += " Some connections or roles of database or AWS mounts remain only at the source.";
    }
    text
}

/// Nothing if there are no rows.
fn table_blocks(headings: &[&str], mut rows: Vec<Vec<String>>, rows_max: usize) -> Vec<Block> {
    if rows.is_empty() {
        return Vec::new();
    }
    let more = rows.len().saturating_sub(rows_max);
    rows.truncate(rows_max);
    rows.insert(0, headings.iter().map(|heading| (*heading).to_owned()).collect());
    let more = (more > 0).then(|| format!("and {more} more; --format json or markdown lists them all"));
    [Block::Table(rows)]
        .into_iter()
        .chain(more.map(Block::Sentence))
        .collect()
}

fn aligned(mut rows: Vec<Vec<String>>) -> Vec<String> {
    rows[0]
        .iter_mut()
        .for_each(|heading| heading.make_ascii_uppercase());
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    // Formatting panics on a width above 65,535, and one long name should not push all others off the screen.
    let widths: Vec<usize> = (0..rows[0].len()).map(|column| width(column).min(80)).collect();
    let lines = rows.iter().map(|row| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, &width)| format!("{:width$}", one_line(cell)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    });
    lines.collect()
}

/// The source chose the names in a report, so they must not start a line of their own.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

fn escape_markdown(text: &str) -> String {
    let mut output = String::with_capacity(text.len());
    for letter in one_line(text).chars() {
        if "\\`*_[]<>|&~#".contains(letter) {
            output.push('\\');
        }
        output.push(letter);
    }
    output
}

#[cfg(test)]
mod tests {
    use crate::report::{Kind, MissingCredential, Report, ReportFormat, Status};

    fn report() -> Report {
        let mut report = Report::new(true);
        report.record(Kind::Secret, "kv/a", Status::Created, "");
        report.record(Kind::Secret, "kv/<b>|\nc", Status::Conflict, "it differs");
        report.manual_step("", "approle", MissingCredential::SecretId("web"));
        report
    }

    #[test]
    fn a_terminal_gets_aligned_tables_and_commands_to_paste() {
        let text = report().render(ReportFormat::Table);
        for line in [
            "  KIND     STATUS\n  secrets  1 to create, 1 in conflict\n",
            "\n  conclave api write --namespace=root auth/approle/role/web/secret-id\n",
            "\n  kv/<b>|\u{fffd}c  in conflict  it differs\n",
            "would be incomplete. 1 manual step remains.",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn the_last_line_names_keys_that_stay_behind() {
        for status in [Status::NotCopied, Status::Unsupported] {
            let mut report = Report::new(false);
            report.record(Kind::TransitKey, "transit/keys/a", status, "");
            let text = report.render(ReportFormat::Table);
            assert!(text.ends_with("until they are copied or replaced."), "{text}");
        }
    }

    #[test]
    fn terraform_is_mentioned_only_with_its_state() {
        let mut report = Report::new(false);
        report.changed_identifier(
            "sys/auth/a".to_owned(),
            "accessor",
            None,
            "it is taken",
            "updates it",
        );
        for has_state in [false, true] {
            report.has_terraform_state = has_state;
            let text = report.render(ReportFormat::Table);
            assert!(text.contains("it is taken"), "{text}");
            assert_eq!(text.contains("updates it"), has_state, "{text}");
        }
    }

    #[test]
    fn names_cannot_inject_markdown() {
        let text = report().render(ReportFormat::Markdown);
        let table = "|---|---|---|\n| kv/\\<b\\>\\|\u{fffd}c | in conflict | it differs |";
        assert!(text.contains(table), "{text}");
    }
}
