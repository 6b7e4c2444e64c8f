//! An option's value together with its origin, because the command line and the environment differ in precedence.

use clap::{Arg, Command, builder::TypedValueParser, parser::ValueSource};
use std::ffi::OsStr;

/// A value from an option or from its environment variable.
#[derive(Debug, Clone)]
pub struct Sourced<T> {
    pub value: T,
    pub is_from_option: bool,
}

/// Wraps a parser, and adds the origin to its values.
#[derive(Clone)]
pub struct SourcedParser<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for SourcedParser<P> {
    type Value = Sourced<P::Value>;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        self.parse_ref_(command, argument, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Self::Value, clap::Error> {
        Ok(Sourced {
            value: self.0.parse_ref(command, argument, value)?,
            is_from_option: source == ValueSource::CommandLine,
        })
    }
}
