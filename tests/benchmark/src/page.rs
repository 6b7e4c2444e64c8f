//! The tables of `docs/performance.md`. They have this build's figures, and neither targets nor earlier builds.

use crate::{markers, report::Table};

/// The marker of the paragraph that describes the run.
const RUN: &str = "run";
const NOT_MEASURED: &str = "not measured";

/// A row of one of the page's tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PageRow {
    GetAtLeader,
    GetAtAll,
    GetOneClient,
    PutAtLeader,
    PutAtAll,
    PutOneClient,
    HalfLoadGet,
    HalfLoadPut,
    RepeatedGet,
    RepeatedGetOneClient,
    Poll,
    Delivery,
    StreamMemory,
    WatchedGet,
    WatchedPut,
    Idle,
    TokenGet,
    TokenPut,
    Login,
    Encrypt,
    Decrypt,
    Sign,
    Certificate,
    SshCertificate,
    IdentityToken,
    DatabaseUser,
    LeaderKilled,
    EtcdLeaderKilled,
    RollingRestart,
    ManyGets,
    ManyPuts,
    ManyPolls,
    Memory,
    Disk,
    Restart,
    WipedNode,
    Checkpoint,
    Export,
    Backup,
    SourceReads,
    FirstImport,
    ImportRerun,
}

/// A row, and its cells after the label.
pub(crate) type PageCells = (PageRow, Vec<String>);

struct PageTable {
    marker: &'static str,
    headings: &'static [&'static str],
    rows: &'static [(PageRow, &'static str)],
}

#[rustfmt::skip]
const TABLES: [PageTable; 11] = [
    PageTable {
        marker: "throughput",
        headings: &["Conclave / etcd", "ops/s", "Ratio", "CPU per operation, µs", "p50, ms", "p99, ms"],
        rows: &[
            (PageRow::GetAtLeader, "Audited get, at the leader"),
            (PageRow::GetAtAll, "Audited get, across all nodes"),
            (PageRow::GetOneClient, "Audited get, one client"),
            (PageRow::PutAtLeader, "Put, at the leader"),
            (PageRow::PutAtAll, "Put, across all nodes"),
            (PageRow::PutOneClient, "Put, one client"),
        ],
    },
    PageTable {
        marker: "half-load",
        headings: &["Conclave / etcd", "Offered ops/s", "p50, ms", "p99, ms"],
        rows: &[(PageRow::HalfLoadGet, "Audited get"), (PageRow::HalfLoadPut, "Put")],
    },
    PageTable {
        marker: "repeated-reads",
        headings: &[
            "Conclave / etcd", "ops/s", "Ratio", "CPU per operation, µs", "p50, ms", "p99, ms",
            "Served from a window", "Audit entries per 1,000 gets",
        ],
        rows: &[
            (PageRow::RepeatedGet, "Repeated get, 64 clients"),
            (PageRow::RepeatedGetOneClient, "Repeated get, one client"),
        ],
    },
    PageTable {
        marker: "polls",
        headings: &["At one follower", "ops/s", "CPU per operation, µs", "p50, ms", "p99, ms"],
        rows: &[(PageRow::Poll, "Poll of an unchanged secret")],
    },
    PageTable {
        marker: "watchers",
        headings: &["Three nodes", "Result"],
        rows: &[
            (PageRow::Delivery, "One change reaches all streams"),
            (PageRow::StreamMemory, "Resident memory per stream"),
            (PageRow::WatchedGet, "CPU time of a get ÷ without streams"),
            (PageRow::WatchedPut, "CPU time of a put ÷ without streams"),
            (PageRow::Idle, "Idle, without streams"),
        ],
    },
    PageTable {
        marker: "vault-api",
        headings: &["Conclave / Vault", "ops/s", "Ratio", "CPU per operation, µs", "p50, ms", "p99, ms"],
        rows: &[
            (PageRow::TokenGet, "KV get"),
            (PageRow::TokenPut, "KV put"),
            (PageRow::Login, "AppRole login"),
            (PageRow::Encrypt, "Transit: encrypt, AES-256-GCM"),
            (PageRow::Decrypt, "Transit: decrypt"),
            (PageRow::Sign, "Transit: sign, ECDSA P-256"),
            (PageRow::Certificate, "PKI: sign a P-256 request"),
            (PageRow::SshCertificate, "SSH: sign an Ed25519 key"),
            (PageRow::IdentityToken, "Identity token, RS256"),
            (PageRow::DatabaseUser, "PostgreSQL user"),
        ],
    },
    PageTable {
        marker: "failover",
        headings: &["Event", "Result"],
        rows: &[
            (PageRow::LeaderKilled, "The leader is killed with `kill -9`"),
            (PageRow::EtcdLeaderKilled, "The same for etcd, with its 1 s election timeout"),
            (PageRow::RollingRestart, "Rolling restart under load, with the Rust client"),
        ],
    },
    PageTable {
        marker: "million-rates",
        headings: &["ops/s", "A thousand secrets", "A million", "Ratio of the times"],
        rows: &[(PageRow::ManyGets, "Audited get"), (PageRow::ManyPuts, "Put"), (PageRow::ManyPolls, "Poll")],
    },
    PageTable {
        marker: "million-node",
        headings: &["One node", "Result"],
        rows: &[
            (PageRow::Memory, "Resident memory"),
            (PageRow::Disk, "Data directory, with the logs and the snapshot"),
            (PageRow::Restart, "A restarted follower"),
            (PageRow::WipedNode, "A wiped node, while the others are under full load"),
        ],
    },
    PageTable {
        marker: "million-maintenance",
        headings: &["Command", "Takes, s", "Slowest get during it, ms", "In as long a time without it, ms"],
        rows: &[
            (PageRow::Checkpoint, "`audit checkpoint`"),
            (PageRow::Export, "`audit export`"),
            (PageRow::Backup, "`backup`"),
        ],
    },
    PageTable {
        marker: "imports",
        headings: &["Task", "Time, s", "Secrets per second"],
        rows: &[
            (PageRow::SourceReads, "Reading each secret once from Vault"),
            (PageRow::FirstImport, "`import vault --all`"),
            (PageRow::ImportRerun, "The same again, with no changes"),
        ],
    },
];

/// Checks that the page has each of the writer's markers once, and no other.
///
/// # Errors
/// Names a marker that is unknown, repeated or missing.
pub(crate) fn check_markers(document: &str) -> Result<(), String> {
    let mut expected: Vec<&str> = TABLES.iter().map(|table| table.marker).chain([RUN]).collect();
    for name in markers::names(document) {
        markers::text(document, name)?;
        let position = expected.iter().position(|marker| *marker == name);
        expected.remove(position.ok_or_else(|| format!("the marker {name:?} is unknown or repeated"))?);
    }
    match expected.first() {
        Some(name) => Err(format!("the markers of {name:?} are missing")),
        None => Ok(()),
    }
}

/// Returns the page without any figures, so that those of two runs are never mixed unannounced.
///
/// # Errors
/// Fails as [`check_markers`] does.
pub(crate) fn cleared(document: &str) -> Result<String, String> {
    check_markers(document)?;
    let mut document = with_run(document, "")?;
    for table in &TABLES {
        document = markers::replace(&document, table.marker, "")?;
    }
    with_rows(&document, &[])
}

/// Returns the description of the run.
///
/// # Errors
/// Fails if its markers are missing.
pub(crate) fn run_text(document: &str) -> Result<&str, String> {
    markers::text(document, RUN)
}

/// Returns the page with a new description of the run.
///
/// # Errors
/// Fails if its markers are missing.
pub(crate) fn with_run(document: &str, text: &str) -> Result<String, String> {
    markers::replace(document, RUN, text)
}

/// Returns the page with these rows replaced.
///
/// # Errors
/// Fails if a marker is missing, or a row does not have a cell for each heading.
pub(crate) fn with_rows(document: &str, rows: &[PageCells]) -> Result<String, String> {
    let mut document = document.to_owned();
    for definition in &TABLES {
        let (old_text, width) = (
            markers::text(&document, definition.marker)?,
            definition.headings.len(),
        );
        let mut table = Table::new(definition.headings);
        for &(row, label) in definition.rows {
            let labelled = |cells: &[String]| [&[label.to_owned()], cells].concat();
            let cells = match rows.iter().find(|(new_row, _)| *new_row == row) {
                Some((_, cells)) => labelled(cells),
                None => markers::find_row(old_text, label)
                    .unwrap_or_else(|| labelled(&vec![NOT_MEASURED.to_owned(); width - 1])),
            };
            if cells.len() != width {
                return Err(format!(
                    "the row {label:?} has {} cells instead of {width}",
                    cells.len()
                ));
            }
            table.rows.push(cells);
        }
        document = markers::replace(&document, definition.marker, &table.text())?;
    }
    Ok(document)
}

/// Returns the labels of the rows that have no figures.
pub(crate) fn unmeasured_rows(document: &str) -> Vec<&str> {
    let rows = document
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split_once(" | "));
    rows.filter(|(_, cells)| cells.starts_with(NOT_MEASURED))
        .map(|(label, _)| label)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(name: &str) -> String {
        format!("Prose.\n<!-- begin {name} -->\nstale\n<!-- end {name} -->\n")
    }

    fn example_page() -> String {
        TABLES
            .iter()
            .map(|table| table.marker)
            .chain([RUN])
            .map(block)
            .collect()
    }

    #[test]
    fn the_writer_fills_every_marker_row_by_row() {
        let mut page = cleared(&example_page()).unwrap();
        assert!(!page.contains("stale"));
        let mut remaining: usize = TABLES.iter().map(|table| table.rows.len()).sum();
        for table in &TABLES {
            for (row, _) in table.rows {
                assert_eq!(unmeasured_rows(&page).len(), remaining);
                page = with_rows(&page, &[(*row, vec!["7".to_owned(); table.headings.len() - 1])]).unwrap();
                remaining -= 1;
            }
        }
        page = with_run(&page, "One run.\n").unwrap();
        assert!(!page.contains(NOT_MEASURED), "{page}");
        assert!(
            markers::names(&page)
                .iter()
                .all(|name| !markers::text(&page, name).unwrap().is_empty())
        );
        assert_eq!(page.matches("Prose.\n").count(), TABLES.len() + 1);
    }

    #[test]
    fn the_page_has_the_markers_of_the_writer() {
        let page = include_str!("../../../docs/performance.md");
        assert_eq!(check_markers(page), Ok(()));
    }

    #[test]
    fn unknown_repeated_and_missing_markers_are_rejected() {
        let page = example_page();
        assert_eq!(check_markers(&page), Ok(()));
        for (page, name) in [
            (page.clone() + &block("listings"), "listings"),
            (page.clone() + &block("polls"), "polls"),
            (page.replace(&block("imports"), ""), "imports"),
            (page.replace("<!-- end failover -->", ""), "failover"),
        ] {
            assert!(cleared(&page).unwrap_err().contains(name), "{name}");
        }
        assert!(with_rows(&page, &[(PageRow::Poll, Vec::new())]).is_err());
    }
}
