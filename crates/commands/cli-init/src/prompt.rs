//! Takes each answer from its option, or otherwise asks for it on a terminal.

use conclave_cli_connection::location::shell_word;
use conclave_cli_io::{
    CliError,
    output::{Format, print_stderr},
};
use std::io::{self, IsTerminal, Write};

/// The source of answers.
pub(crate) struct Prompter {
    format: Format,
    is_terminal: bool,
    /// The typed answers, as options.
    typed_options: Vec<String>,
}

/// An option's name, and its value if it was given.
pub(crate) type Flag<'a> = (&'static str, &'a Option<String>);

impl Prompter {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            format,
            is_terminal: format == Format::Text && io::stdin().is_terminal(),
            typed_options: Vec::new(),
        }
    }

    /// An answer that is required. A terminal asks until it is valid.
    pub(crate) fn require<T>(
        &mut self,
        flag: Flag<'_>,
        question: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, CliError> {
        if let Some(answer) = given(flag, &parse)? {
            return Ok(answer);
        }
        if !self.is_terminal {
            return Err(CliError::Usage(format!(
                "{} is required without a terminal. {question}",
                flag.0
            )));
        }
        loop {
            if let Some(answer) = self.ask(flag.0, question, &parse)? {
                return Ok(answer);
            }
        }
    }

    /// An answer that may be left out. It is asked for only if `is_asked`, which callers set if the question that leads to it
    /// was answered on the terminal too.
    pub(crate) fn offer<T>(
        &mut self,
        flag: Flag<'_>,
        is_asked: bool,
        question: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, CliError> {
        match given(flag, &parse)? {
            None if is_asked && self.is_terminal => self.ask(flag.0, question, &parse),
            answer => Ok(answer),
        }
    }

    pub(crate) fn warn(&self, message: &str) {
        self.format.warn(message);
    }

    /// Warns that a choice fails an item of the production checklist.
    pub(crate) fn warn_about_production(&self, reason: &str) {
        self.warn(&format!(
            "`conclave doctor --production` will not pass, because {reason}."
        ));
    }

    /// Shows the typed answers as options, for a script or for `--amend`.
    pub(crate) fn show_typed_options(&self) {
        if !self.typed_options.is_empty() {
            print_stderr(&format!(
                "\nYour answers as options: {}\n",
                self.typed_options.join(" ")
            ));
        }
    }

    /// Returns `None` for an empty line.
    fn ask<T>(
        &mut self,
        option: &str,
        question: &str,
        parse: &impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, CliError> {
        loop {
            eprint!("{question}\n{option}: ");
            io::stderr().flush()?;
            let mut line = String::new();
            if io::stdin().read_line(&mut line)? == 0 {
                return Err(CliError::Usage(format!(
                    "{option} was not answered; nothing was written"
                )));
            }
            let text = line.trim();
            if text.is_empty() {
                return Ok(None);
            }
            match parse(text) {
                Ok(answer) => {
                    self.typed_options.push(format!("{option} {}", shell_word(text)));
                    return Ok(Some(answer));
                }
                Err(reason) => print_stderr(&format!("Invalid: {reason}")),
            }
        }
    }
}

/// Parses an option's value, if it was given.
pub(crate) fn given<T>(
    (option, value): Flag<'_>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, CliError> {
    let answer = value.as_deref().map(parse).transpose();
    answer.map_err(|reason| CliError::Usage(format!("{option}: {reason}")))
}

/// Rejects the first option that is given, because it would have no effect without `requirement`.
pub(crate) fn reject_unused(options: &[(&str, bool)], requirement: &str) -> Result<(), CliError> {
    match options.iter().find(|(_, is_given)| *is_given) {
        Some((option, _)) => Err(CliError::Usage(format!("{option} needs {requirement}"))),
        None => Ok(()),
    }
}
