//! Measures the name index's memory per secret and time per page.
//!
//! Run it with `cargo test --release --workspace --lib index::benchmark -- --ignored --nocapture`.

use super::{
    OrderBy, Pagination, Selection,
    entry::{Entry, ListingMetadata},
    names::Names,
    selection::Visibility,
};
use conclave_cluster::model::SecretId;
use conclave_types::{
    grants::SecretCoverage,
    name::{SecretName, StorePath},
};
use std::{
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

const SECRETS: u64 = 100_000;

#[test]
#[ignore = "a benchmark that needs an idle host"]
fn print_the_memory_per_secret_and_the_time_per_page() {
    let store = Arc::new(StorePath::setec());
    let before_bytes = resident_bytes();
    let entries = (0..SECRETS).map(|number| {
        let name = SecretName::new(format!(
            "team-{}/app-{}/secret-{number}",
            number % 7,
            number % 1_000
        ));
        let metadata = ListingMetadata {
            tags: vec![Box::<str>::from(if number % 2 == 0 { "even" } else { "odd" })].into(),
            changed_ms: number * 104_729 % SECRETS,
            ..ListingMetadata::default()
        };
        let secret = SecretId(u128::from(number).to_be_bytes());
        let created_ms = number * 7_919 % SECRETS;
        Entry::new(
            secret,
            store.clone(),
            name.expect("the name is valid"),
            created_ms,
            metadata,
        )
    });
    let names = Names::of(entries.collect());
    let paths = names.present(&store).expect("the store has secrets").paths();
    let bytes_per_secret = (resident_bytes() - before_bytes) / SECRETS;
    println!("{bytes_per_secret} bytes for each secret with a tag, its name included");

    let take = |label: &str, selection: Selection| {
        let mut durations: Vec<Duration> = (0..100)
            .map(|_| {
                let start = Instant::now();
                let mut visibility = Visibility {
                    reach: SecretCoverage::All,
                    is_shown: &mut |_| true,
                };
                assert!(!paths.select(&selection, &mut visibility).0.is_empty());
                start.elapsed()
            })
            .collect();
        durations.sort_unstable();
        println!("{label}: {:?}, at most {:?}", durations[50], durations[99]);
    };
    for order in [OrderBy::Name, OrderBy::Made, OrderBy::Updated] {
        for is_descending in [false, true] {
            for skip in [0, SECRETS as usize - 100] {
                let part = Pagination {
                    order,
                    is_descending,
                    skip,
                    limit: 100,
                };
                let unfiltered = Selection {
                    part,
                    ..Selection::default()
                };
                take(&format!("{part:?}"), unfiltered.clone());
                let tag_selection = Selection {
                    tags: vec!["odd".to_owned()],
                    part: Pagination {
                        skip: skip / 3,
                        ..part
                    },
                    ..unfiltered
                };
                take(&format!("with a tag, {:?}", tag_selection.part), tag_selection);
            }
        }
    }
    let name_selection = Selection {
        name: Some("secret-54321".to_owned()),
        part: Pagination {
            limit: 20,
            ..Pagination::default()
        },
        ..Selection::default()
    };
    take("an exact name", name_selection);
}

/// Returns the resident set size of this process.
fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("/proc/self/status is readable");
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .expect("the status has a VmRSS line");
    let kib = line
        .split_whitespace()
        .nth(1)
        .and_then(|kib| kib.parse::<u64>().ok());
    kib.expect("a number") * 1024
}
