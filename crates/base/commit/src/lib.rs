//! A macro that gives a binary the commit that it is built from.
//!
//! It is a macro so that a new commit recompiles only the `main.rs` that calls it. A build script would also recompile its
//! package's library, and every test above that.
//!
//! May depend on nothing. Only `main.rs` files call it.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod checkout;

use checkout::Checkout;
use proc_macro::TokenStream;
use std::{env, path::Path};

const VARIABLE: &str = "CONCLAVE_BUILD_COMMIT";
/// The suffix that marks a modified source in [`VARIABLE`].
const MODIFIED: &str = "-modified";

/// Expands to an `Option<(&str, bool)>`: the commit's hash, and whether the source differs from that commit.
///
/// A non-empty `CONCLAVE_BUILD_COMMIT` takes precedence over Git. Without either, the result is `None`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let variable = env::var_os(VARIABLE).unwrap_or_default();
    let code = if !variable.is_empty() {
        from_variable(&variable.to_string_lossy())
    } else if let Some(checkout) = read_checkout() {
        from_checkout(&checkout)
    } else {
        "None".to_owned()
    };
    // Cargo compiles the caller again if a variable or a file that it reads has changed.
    let code = format!("{{ const _: Option<&str> = option_env!({VARIABLE:?}); {code} }}");
    code.parse().expect("the generated code is valid")
}

fn from_variable(value: &str) -> String {
    let hash = value.strip_suffix(MODIFIED).unwrap_or(value);
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if (7..=64).contains(&hash.len()) && hash.bytes().all(is_digit) {
        return format!("Some(({hash:?}, {}))", hash != value);
    }
    let message =
        format!("{VARIABLE} must be a commit's hash, optionally followed by {MODIFIED}, not {value:?}");
    format!("compile_error!({message:?})")
}

fn read_checkout() -> Option<Checkout> {
    // Read at run time: checkouts that share a target directory also share this macro.
    let package = env::var_os("CARGO_MANIFEST_DIR")?;
    let mut directories = Path::new(&package).ancestors();
    Checkout::read(directories.find(|directory| directory.join("crates/base/commit/Cargo.toml").is_file())?)
}

fn from_checkout(checkout: &Checkout) -> String {
    let files = checkout.watched_files.iter();
    let includes = files.map(|file| format!("const _: &[u8] = include_bytes!({file:?});"));
    let includes: Vec<String> = includes.collect();
    format!(
        "{} Some(({:?}, {}))",
        includes.concat(),
        checkout.hash,
        checkout.is_modified
    )
}
