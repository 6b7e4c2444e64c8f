//! Reads a process's CPU time and memory from `/proc`.

use crate::BenchmarkError;
use std::{fs, time::Duration};

/// A process's total CPU time and current memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// The user and system CPU time of all threads.
    pub processor: Duration,
    /// The resident set size, including mapped files.
    pub resident_bytes: u64,
    /// The resident memory that is not backed by a file.
    pub anonymous_bytes: u64,
}

impl Usage {
    /// Reads `/proc/PID/stat` and `/proc/PID/status`.
    ///
    /// # Errors
    /// Fails if the process does not exist or may not be inspected.
    pub(crate) fn of(pid: u32) -> Result<Self, BenchmarkError> {
        let read = |file: &str| {
            let path = format!("/proc/{pid}/{file}");
            fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))
        };
        let stat = read("stat")?;
        // The second field is the program's name in parentheses, and can contain any character.
        let after_name = stat
            .rsplit_once(") ")
            .ok_or("the process's stat file has no name field")?
            .1;
        let fields: Vec<&str> = after_name.split(' ').collect();
        let ticks = |index: usize| fields.get(index).and_then(|text| text.parse::<u64>().ok());
        let ticks = ticks(11)
            .zip(ticks(12))
            .ok_or("the process's stat file has no CPU times")?;
        let ticks_per_s = rustix::param::clock_ticks_per_second();
        let status = read("status")?;
        Ok(Self {
            processor: Duration::from_micros((ticks.0 + ticks.1) * 1_000_000 / ticks_per_s),
            resident_bytes: field(&status, "VmRSS:")? << 10,
            anonymous_bytes: field(&status, "RssAnon:")? << 10,
        })
    }
}

fn field(text: &str, name: &str) -> Result<u64, BenchmarkError> {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let figure = line.and_then(|line| line.split_whitespace().next());
    let figure = figure.and_then(|figure| figure.parse().ok());
    figure.ok_or_else(|| format!("{name} is missing").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_memory() {
        let usage = Usage::of(std::process::id()).expect("our own process");
        assert!(usage.resident_bytes >= usage.anonymous_bytes && usage.anonymous_bytes > 0);
    }
}
