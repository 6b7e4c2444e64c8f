//! What the fuzz targets share. A target is a test in a module `fuzz` beside the code that it tests. Its corpus is in
//! `tests/fuzz/corpus/NAME`, and inputs on which it failed are in `tests/fuzz/crashes/NAME`.
//!
//! The same test runs in two ways. As a test it replays both directories and a few random inputs.
//! Built by `scripts/fuzz`, it is explored by libFuzzer, guided by what of the code each input reaches.
//! With [`PLANTING`] set it writes its seeds, which are valid examples, into its corpus, and ends.
//!
//! May depend on no other Conclave crate.

use http::{HeaderName, HeaderValue};
use std::{
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::{Path, PathBuf},
};

pub use bolero;

/// Inputs that are drawn at random where a target runs as a test, beside its corpus.
pub const DRAWN: usize = 256;

/// The longest input that is drawn or explored, in bytes.
pub const INPUT_LIMIT_BYTES: usize = 4096;

/// The environment variable that makes targets write their seeds.
pub const PLANTING: &str = "CONCLAVE_FUZZ_SEEDS";

/// Memory that reading may take whatever the input: what serde takes in advance for a list whose length
/// it does not believe yet (1 MiB, a list in a list twice), and buffers of a constant size.
const CONSTANT_BYTES: u64 = 4 * 1024 * 1024;
/// Memory that reading may take for each byte of the input.
const BYTES_PER_BYTE: u64 = 256;

/// Tests a property of bytes: `explore!("name", seeds, |input: &[u8]| …)`. The name is unique in the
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

/// Whether seeds are to be written.
pub fn is_planting() -> bool {
    env::var_os(PLANTING).is_some()
}

/// Writes seeds into a target's corpus, as `seed-N`.
///
/// # Panics
/// The directory cannot be written.
pub fn plant<S: AsRef<[u8]>>(name: &str, seeds: impl IntoIterator<Item = S>) {
    let corpus = inputs_directory().join("corpus").join(name);
    fs::create_dir_all(&corpus).expect("the corpus can be made");
    for (number, seed) in seeds.into_iter().enumerate() {
        fs::write(corpus.join(format!("seed-{number:02}")), seed).expect("a seed can be written");
    }
}

/// Runs a property on the target's corpus and on the inputs on which it once failed.
///
/// # Panics
/// The target has no corpus, or the property panics.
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
        "tests/fuzz/corpus/{name} has no input: run this test once with {PLANTING}=1"
    );
    for path in crashes.iter().chain(&corpus) {
        let input = fs::read(path).expect("an input can be read");
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| property(&input))) {
            eprintln!("the input was {}", path.display());
            resume_unwind(panic);
        }
    }
}

/// `tests/fuzz`, found from the working directory: a program that was compiled in another clone may run in this one.
fn inputs_directory() -> PathBuf {
    let current = env::current_dir().expect("a working directory");
    let mut candidates = current.ancestors().map(|above| above.join("tests/fuzz"));
    let found = candidates.find(|directory| directory.join("corpus").is_dir());
    found.expect("tests run inside the repository")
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

/// Reads an input of so many bytes, and demands that no more memory is held meanwhile than a small
/// multiple of them: a length that is only claimed is not believed.
///
/// # Panics
/// More was held.
pub fn in_bounded_memory<T>(input_bytes: usize, read: impl FnOnce() -> T) -> T {
    let mut result = None;
    let held = allocation_counter::measure(|| result = Some(catch_unwind(AssertUnwindSafe(read))));
    // What panicked goes on doing so, after the measurement was ended.
    let result = match result.expect("the closure was run") {
        Ok(result) => result,
        Err(panic) => resume_unwind(panic),
    };
    let input_bytes = u64::try_from(input_bytes).expect("lengths fit into 64 bits");
    let limit_bytes = CONSTANT_BYTES + BYTES_PER_BYTE * input_bytes;
    assert!(
        held.bytes_max <= limit_bytes,
        "{} bytes were held to read {input_bytes}; at most {limit_bytes} may be",
        held.bytes_max
    );
    result
}

/// Reads an input as a record, in bounded memory. What was read must be written in no more bytes than were
/// read (there are longer ways to write a number or a map), and in a form that is read alike.
///
/// # Panics
/// The record is written otherwise.
pub fn read_alike<T, E>(
    input: &[u8],
    read: impl Fn(&[u8]) -> Result<T, E>,
    write: impl Fn(&T) -> Vec<u8>,
) -> Option<T> {
    let record = in_bounded_memory(input.len(), || read(input)).ok()?;
    let written = write(&record);
    assert!(written.len() <= input.len(), "it is written longer than it was");
    let Ok(again) = read(&written) else {
        panic!("what was written is not read")
    };
    assert_eq!(
        write(&again),
        written,
        "what was written is read as something else"
    );
    Some(record)
}

/// The records of a file of golden records: a name and hexadecimal digits a line.
///
/// # Panics
/// It is no such file.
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
    fn memory_for_what_is_only_claimed_is_seen() {
        // Hidden from the compiler, which leaves out what nobody looks at.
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
