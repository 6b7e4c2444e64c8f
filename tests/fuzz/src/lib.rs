//! Helpers for the fuzz targets. A target is a test in a module named `fuzz`, next to the code that it tests.
//! Its corpus is in `tests/fuzz/corpus/NAME`, and past failures are in `tests/fuzz/crashes/NAME`.
//!
//! As an ordinary test, a target replays both directories and a few random inputs. When `scripts/fuzz` builds
//! it, libFuzzer runs it with coverage guidance. With [`WRITE_SEEDS_VARIABLE`] set, it only writes its seeds, which are
//! valid examples, into its corpus.
//!
//! May depend on no other Conclave crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

use http::{HeaderName, HeaderValue};
use std::{
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::{Path, PathBuf},
};

pub use bolero;

/// The number of random inputs that a target gets as an ordinary test, in addition to its corpus.
pub const DRAWN: usize = 256;

/// The maximum size of a generated input.
pub const INPUT_LIMIT_BYTES: usize = 4096;

/// The environment variable that makes targets write their seeds.
pub const WRITE_SEEDS_VARIABLE: &str = "CONCLAVE_FUZZ_SEEDS";

/// The memory that parsing may use regardless of the input: fixed buffers, and what serde preallocates for a
/// list of untrusted length (1 MiB, or twice that for nested lists).
const CONSTANT_BYTES: u64 = 4 * 1024 * 1024;
/// The memory that parsing may use per byte of input.
const BYTES_PER_BYTE: u64 = 256;

/// Defines a fuzz target: `explore!("name", seeds, |input: &[u8]| …)`. The name must be unique in the
/// workspace. `seeds` are valid examples, and are evaluated only when they are written.
#[macro_export]
macro_rules! explore {
    ($name:literal, $seeds:expr, $property:expr) => {
        if $crate::is_planting() {
            $crate::plant($name, $seeds);
        } else {
            let mut property = $property;
            $crate::replay($name, &mut property);
            $crate::bolero::check!(name = $name)
                .with_iterations($crate::DRAWN)
                .with_max_len($crate::INPUT_LIMIT_BYTES)
                .for_each(property);
        }
    };
}

/// Whether targets should write their seeds instead of running.
pub fn is_planting() -> bool {
    env::var_os(WRITE_SEEDS_VARIABLE).is_some()
}

/// Writes seeds into a target's corpus, as `seed-N`.
///
/// # Panics
/// Panics if the directory cannot be written.
pub fn plant<S: AsRef<[u8]>>(name: &str, seeds: impl IntoIterator<Item = S>) {
    let corpus = inputs_directory().join("corpus").join(name);
    fs::create_dir_all(&corpus).expect("the corpus can be made");
    for (number, seed) in seeds.into_iter().enumerate() {
        fs::write(corpus.join(format!("seed-{number:02}")), seed).expect("a seed can be written");
    }
}

/// Runs a property on the target's corpus and past failures.
///
/// # Panics
/// Panics if the target has no corpus, or the property panics.
pub fn replay(name: &str, property: &mut dyn FnMut(&[u8])) {
    // `scripts/fuzz` sets these when it lists the targets and when libFuzzer supplies the inputs.
    if ["CARGO_BOLERO_SELECT", "BOLERO_LIBFUZZER_ARGS"]
        .iter()
        .any(|variable| env::var_os(variable).is_some())
    {
        return;
    }
    let [corpus, crashes] =
        ["corpus", "crashes"].map(|kind| files_in(&inputs_directory().join(kind).join(name)));
    assert!(
        !corpus.is_empty(),
        "tests/fuzz/corpus/{name} has no input: run this test once with {WRITE_SEEDS_VARIABLE}=1"
    );
    for path in crashes.iter().chain(&corpus) {
        let input = fs::read(path).expect("an input can be read");
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| property(&input))) {
            eprintln!("the input was {}", path.display());
            resume_unwind(panic);
        }
    }
}

/// Finds `tests/fuzz` from the working directory, because the binary may have been compiled in another clone.
fn inputs_directory() -> PathBuf {
    let current = env::current_dir().expect("a working directory");
    let mut candidates = current.ancestors().map(|above| above.join("tests/fuzz"));
    let directory = candidates.find(|directory| directory.join("corpus").is_dir());
    directory.expect("tests run inside the repository")
}

/// The files of a directory, sorted; none if it does not exist.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    let mut files: Vec<_> = entries
        .map(|entry| entry.expect("a directory entry").path())
        .collect();
    files.sort();
    files
}

/// Runs `read` and asserts that its peak memory is bounded by a multiple of the input size. This catches
/// parsers that trust a length prefix.
///
/// # Panics
/// Panics if it uses more.
pub fn in_bounded_memory<T>(input_bytes: usize, read: impl FnOnce() -> T) -> T {
    let mut result = None;
    let allocations = allocation_counter::measure(|| result = Some(catch_unwind(AssertUnwindSafe(read))));
    // Resume a panic only after the measurement has ended.
    let result = match result.expect("the closure was run") {
        Ok(result) => result,
        Err(panic) => resume_unwind(panic),
    };
    let input_bytes = u64::try_from(input_bytes).expect("lengths fit into 64 bits");
    let limit_bytes = CONSTANT_BYTES + BYTES_PER_BYTE * input_bytes;
    assert!(
        allocations.bytes_max <= limit_bytes,
        "parsing used {} bytes of memory for {input_bytes} bytes of input; the limit is {limit_bytes}",
        allocations.bytes_max
    );
    result
}

/// Parses an input in bounded memory and checks the round trip. Re-encoding must give a stable form that is
/// no longer than the input, which may use a longer encoding of a number or map.
///
/// # Panics
/// Panics if the round trip fails.
pub fn check_round_trip<T, E>(
    input: &[u8],
    read: impl Fn(&[u8]) -> Result<T, E>,
    write: impl Fn(&T) -> Vec<u8>,
) -> Option<T> {
    let record = in_bounded_memory(input.len(), || read(input)).ok()?;
    let written = write(&record);
    assert!(
        written.len() <= input.len(),
        "the re-encoded record is longer than the input"
    );
    let Ok(again) = read(&written) else {
        panic!("the re-encoded record does not parse")
    };
    assert_eq!(
        write(&again),
        written,
        "the re-encoded record parses as a different one"
    );
    Some(record)
}

/// Parses a golden file, in which each line is a name and a record in hex.
///
/// # Panics
/// Panics if the file is malformed.
pub fn golden(text: &str) -> Vec<Vec<u8>> {
    let record = |line: &str| {
        let (_, digits) = line.split_once(' ').expect("a line is a name and a record");
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("two hexadecimal digits");
        (0..digits.len()).step_by(2).map(byte).collect()
    };
    text.lines().map(record).collect()
}

/// Parses an HTTP header written as `name:value`.
pub fn header(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let colon = line.iter().position(|byte| *byte == b':')?;
    let name = HeaderName::from_bytes(&line[..colon]).ok()?;
    Some((name, HeaderValue::from_bytes(&line[colon + 1..]).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    #[test]
    fn excessive_allocation_is_detected() {
        // `black_box` keeps the compiler from removing the allocation.
        let take = |bytes| black_box(vec![1_u8; bytes]).len();
        assert_eq!(in_bounded_memory(1, || take(1024)), 1024);
        let too_much = || take(8 * 1024 * 1024);
        assert!(catch_unwind(|| in_bounded_memory(1, too_much)).is_err());
        assert_eq!(in_bounded_memory(64 * 1024, too_much), 8 * 1024 * 1024);
    }

    #[test]
    fn a_replay_runs_every_input_of_the_corpus() {
        let mut inputs = Vec::new();
        replay("names", &mut |input| inputs.push(input.to_vec()));
        let corpus = inputs_directory().join("corpus/names");
        assert!(inputs.len() >= fs::read_dir(&corpus).unwrap().count());
        assert!(inputs.contains(&fs::read(corpus.join("seed-00")).unwrap()));
    }

    #[test]
    #[should_panic(expected = "has no input")]
    fn a_target_without_a_corpus_fails() {
        replay("no_such_target", &mut |_| {});
    }
}
