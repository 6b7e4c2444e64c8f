//! A seeded, black-box run of a company's year. After each step, it compares what Conclave says with what each credential
//! can do. `docs/dev/testing.md` says how to run it and how to add a step or a check.

mod access;
mod accidents;
mod conclave;
mod databases;
mod dice;
#[path = "../logins/github/mock.rs"]
#[allow(dead_code)]
mod github;
mod history;
mod imports;
mod keys;
#[path = "../logins/ldap/server.rs"]
#[allow(dead_code)]
mod ldap;
mod search;
mod theme;
mod year;

use conclave_testkit::prerequisites::install_blocking;
use search::Search;
use std::{env, ops::Range, time::Duration};

fn has_counterparts() -> bool {
    ["openldap", "valkey"]
        .iter()
        .all(|name| install_blocking(name).is_some())
}

fn run_short_years(seeds: Range<u64>) {
    if has_counterparts() {
        let search = Search::run(seeds, 40, Duration::ZERO);
        search.conclude(Duration::ZERO, false);
    }
}

#[test]
fn a_few_short_years_hold() {
    run_short_years(1..2);
}

mod slow {
    #[test]
    fn the_short_years_of_more_seeds_hold() {
        super::run_short_years(2..4);
    }
}

#[test]
#[ignore = "run by `make lifecycle`"]
fn many_years_hold() {
    let number = |name: &str, default: u64| {
        let text = env::var(format!("LIFECYCLE_{name}"))
            .ok()
            .filter(|text| !text.is_empty());
        text.map_or(default, |text| text.parse().expect("a number"))
    };
    assert!(has_counterparts(), "OpenLDAP and Valkey are required");
    let (first, count) = (number("FIRST", 1), number("SEEDS", 20));
    let duration = Duration::from_secs(60 * number("MINUTES", 0));
    let search = Search::run(first..first + count, 100, duration);
    // A few seeds cannot be expected to reach every step.
    search.conclude(Duration::from_secs(number("SHRINK_S", 180)), count >= 10);
}
