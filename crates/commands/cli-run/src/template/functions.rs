//! The functions of templates. None reads a secret or a file, or runs a program.

use super::{OUTPUT_BYTES_MAX, Output};
use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use gotmpl::{FuncMap, TemplateError, Value, ValueFunc};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{
    fmt::{self, Write},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use zeroize::{Zeroize, Zeroizing};

/// Records the line of the next node. A template cannot spell this name, or the next.
pub(super) const AT_LINE: &str = "at line";
/// Rejects what the library would print as `<no value>` or as a dump of all variables.
pub(super) const PRINTABLE: &str = "is printable";
/// For all results of a rendering together, because they are kept until they can be wiped.
const RESULTS_BYTES_MAX: usize = 32 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The library's functions that create no text, which could not be bounded or wiped.
const GO_FUNCTIONS: [&str; 11] = [
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index",
];

type TextFunction = fn(&[Value], &mut Output) -> Result<(), Failure>;

const TEXT_FUNCTIONS: [(&str, TextFunction); 9] = [
    ("json", quote),
    ("yaml", quote),
    ("url", encode_url),
    ("shell", quote_for_shell),
    ("base64", encode_base64),
    ("indent", indent),
    ("trim", |arguments, output| {
        Ok(output.write_str(only_text(arguments)?.trim())?)
    }),
    ("print", |arguments, output| {
        let mut arguments = arguments.iter();
        arguments.try_for_each(|argument| print(argument, output))
    }),
    ("printf", print_formatted),
];

/// Why a function failed. It never has a value.
struct Failure(String);

/// What the functions of one rendering share.
pub(super) struct Rendering(Mutex<State>);

struct State {
    line: usize,
    failure: Option<String>,
    deadline: Instant,
    /// Every text that the library was given, so that it can be wiped.
    texts: Vec<Arc<str>>,
    results_bytes: usize,
}

impl Rendering {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            line: 1,
            failure: None,
            deadline: Instant::now() + TIMEOUT,
            texts: Vec::new(),
            results_bytes: 0,
        }))
    }

    /// The library has no type for bytes, so a binary value is a function that returns its base64 form.
    pub(super) fn variable(&self, value: &[u8]) -> Value {
        if let Ok(text) = str::from_utf8(value) {
            return self.state().keep(text);
        }
        let mut text = Zeroizing::new(String::with_capacity(value.len().div_ceil(3) * 4));
        base64::Engine::encode_string(&BASE64_STANDARD, value, &mut text);
        let encoded = self.state().keep(&text);
        Value::Function(Arc::new(move |_: &[Value]| Ok(encoded.clone())))
    }

    /// The last line that was reached, and the reason if one of these functions failed there.
    pub(super) fn position(&self) -> (usize, Option<String>) {
        let state = self.state();
        (state.line, state.failure.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn function(
        self: &Arc<Self>,
        body: impl Fn(&[Value], &mut State) -> Result<Value, Failure> + Send + Sync + 'static,
    ) -> ValueFunc {
        let rendering = Arc::clone(self);
        Arc::new(move |arguments: &[Value]| {
            let mut state = rendering.state();
            let result = match Instant::now() < state.deadline {
                true => body(arguments, &mut state),
                false => Err(Failure(format!("it takes more than {} s", TIMEOUT.as_secs()))),
            };
            result.map_err(|Failure(reason)| {
                state.failure = Some(reason);
                TemplateError::Exec(String::new())
            })
        })
    }
}

impl State {
    fn keep(&mut self, text: &str) -> Value {
        let text = Arc::<str>::from(text);
        self.texts.push(Arc::clone(&text));
        Value::String(text)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        let texts = self.texts.iter_mut().filter_map(Arc::get_mut);
        texts.for_each(Zeroize::zeroize);
    }
}

impl From<fmt::Error> for Failure {
    fn from(_: fmt::Error) -> Self {
        Self(format!("the result has more than {OUTPUT_BYTES_MAX} bytes"))
    }
}

impl From<&str> for Failure {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

/// The functions that a template may call.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    let names = TEXT_FUNCTIONS.into_iter().map(|(name, _)| name);
    names.chain(GO_FUNCTIONS)
}

pub(super) fn all(rendering: &Arc<Rendering>) -> FuncMap {
    let at_line = rendering.function(|arguments, state| {
        state.line = arguments[0].as_int().unwrap_or_default() as usize;
        Ok(Value::String("".into()))
    });
    let printable = rendering.function(|arguments, _| {
        check_printable(&arguments[0])?;
        Ok(arguments[0].clone())
    });
    let mut functions = FuncMap::from([(AT_LINE.to_owned(), at_line), (PRINTABLE.to_owned(), printable)]);
    for (name, body) in TEXT_FUNCTIONS {
        let function = rendering.function(move |arguments, state| {
            let mut output = Output::default();
            body(arguments, &mut output).map_err(|Failure(reason)| Failure(format!("{name}: {reason}")))?;
            state.results_bytes += output.0.len() + size_of::<Value>();
            if state.results_bytes > RESULTS_BYTES_MAX {
                let reason = format!("the results of all functions have more than {RESULTS_BYTES_MAX} bytes");
                return Err(Failure(reason));
            }
            Ok(state.keep(&output.0))
        });
        functions.insert(name.to_owned(), function);
    }
    functions
}

fn check_printable(value: &Value) -> Result<(), Failure> {
    match value {
        Value::Nil => Err("no selected secret sets that variable".into()),
        Value::Function(_) => Err("the value is not UTF-8, so only base64 accepts it".into()),
        Value::Map(_) => Err("expected one variable, such as .NAME".into()),
        _ => Ok(()),
    }
}

fn only_text(arguments: &[Value]) -> Result<&str, Failure> {
    let [value] = arguments else {
        return Err("expected one text".into());
    };
    check_printable(value)?;
    value.as_str().ok_or_else(|| "expected text".into())
}

fn print(value: &Value, output: &mut Output) -> Result<(), Failure> {
    check_printable(value)?;
    Ok(write!(output, "{value}")?)
}

fn print_formatted(arguments: &[Value], output: &mut Output) -> Result<(), Failure> {
    let (format, arguments) = arguments.split_at_checked(1).ok_or("expected a format")?;
    let (mut characters, mut arguments) = (only_text(format)?.chars(), arguments.iter());
    while let Some(character) = characters.next() {
        if character != '%' {
            output.write_char(character)?;
            continue;
        }
        match characters.next() {
            Some('%') => output.write_char('%')?,
            Some('s' | 'v') => print(arguments.next().ok_or("too few arguments")?, output)?,
            _ => return Err("only %s, %v and %% are supported".into()),
        }
    }
    match arguments.next() {
        Some(_) => Err("too many arguments".into()),
        None => Ok(()),
    }
}

/// A string in double quotes, which JSON and YAML read alike. YAML rejects or folds more characters than JSON does.
fn quote(arguments: &[Value], output: &mut Output) -> Result<(), Failure> {
    output.write_char('"')?;
    for character in only_text(arguments)?.chars() {
        match character {
            '"' | '\\' => write!(output, "\\{character}"),
            '\n' => output.write_str("\\n"),
            '\r' => output.write_str("\\r"),
            '\t' => output.write_str("\\t"),
            '\u{8}' => output.write_str("\\b"),
            '\u{c}' => output.write_str("\\f"),
            ..' ' | '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                write!(output, "\\u{:04x}", u32::from(character))
            }
            _ => output.write_char(character),
        }?;
    }
    Ok(output.write_char('"')?)
}

/// Unlike Go's `urlquery`, it is right in every part of a URL, because a space does not become `+`.
fn encode_url(arguments: &[Value], output: &mut Output) -> Result<(), Failure> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    let encoded = utf8_percent_encode(only_text(arguments)?, ESCAPED);
    Ok(write!(output, "{encoded}")?)
}

fn quote_for_shell(arguments: &[Value], output: &mut Output) -> Result<(), Failure> {
    output.write_char('\'')?;
    for character in only_text(arguments)?.chars() {
        match character {
            '\0' => return Err("a shell cannot hold a NUL byte".into()),
            '\'' => output.write_str(r"'\''"),
            _ => output.write_char(character),
        }?;
    }
    Ok(output.write_char('\'')?)
}

fn encode_base64(arguments: &[Value], output: &mut Output) -> Result<(), Failure> {
    if let [Value::Function(binary)] = arguments
        && let Ok(encoded) = binary(&[])
    {
        return print(&encoded, output);
    }
    let encoded = Base64Display::new(only_text(arguments)?.as_bytes(), &BASE64_STANDARD);
    Ok(write!(output, "{encoded}")?)
}

/// Indents every line, also the first.
fn indent(arguments: &[Value], output: &mut Output) -> Result<(), Failure> {
    let [Value::Int(width @ 0..=256), text @ ..] = arguments else {
        return Err("expected a width from 0 to 256, and a text".into());
    };
    let spaces = " ".repeat(*width as usize);
    for line in only_text(text)?.split_inclusive('\n') {
        write!(output, "{spaces}{line}")?;
    }
    Ok(())
}
