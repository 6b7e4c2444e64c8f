//! The options for an auth method's `user_lockout_config`.

use crate::text::{duration, parse_ttl_s};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct LockoutOptions {
    /// Whether failed logins lock a user out (userpass, ldap, approle). Default: true
    #[arg(long, value_name = "BOOL")]
    lockout: Option<bool>,
    /// The number of failed logins that lock a user out. 0 is the default, 5
    #[arg(long, value_name = "COUNT")]
    lockout_threshold: Option<u32>,
    /// How long the user stays locked out. 0 is the default, 15 minutes
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
    lockout_duration: Option<u64>,
    /// The time after the last failed login at which the count starts again. 0 is the default, 15 minutes
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
    lockout_counter_reset: Option<u64>,
}

/// The settings as a mount reports them. Durations are in seconds, and 0 stands for the default.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct LockoutConfig {
    user_lockout_threshold: u64,
    user_lockout_duration: u64,
    user_lockout_counter_reset_duration: u64,
    user_lockout_disable: bool,
}

impl LockoutOptions {
    /// The field of a request. `None` if no option is given.
    pub(super) fn to_field(&self) -> Option<Value> {
        let seconds = |option: Option<u64>| option.map(|seconds| format!("{seconds}s").into());
        let members: [(&str, Option<Value>); 4] = [
            (
                "lockout_threshold",
                self.lockout_threshold.map(|count| count.to_string().into()),
            ),
            ("lockout_duration", seconds(self.lockout_duration)),
            (
                "lockout_counter_reset_duration",
                seconds(self.lockout_counter_reset),
            ),
            ("lockout_disable", self.lockout.map(|is_on| (!is_on).into())),
        ];
        let members = members
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let members: Map<String, Value> = members.collect();
        (!members.is_empty()).then(|| members.into())
    }
}

impl LockoutConfig {
    pub(super) fn describe(&self) -> String {
        if self.user_lockout_disable {
            return "off".to_owned();
        }
        let or_default = |value: u64, text: String| if value == 0 { "default".to_owned() } else { text };
        let time = |seconds: u64| or_default(seconds, duration(seconds));
        format!(
            "threshold {}, duration {}, counter reset {}",
            or_default(
                self.user_lockout_threshold,
                self.user_lockout_threshold.to_string()
            ),
            time(self.user_lockout_duration),
            time(self.user_lockout_counter_reset_duration)
        )
    }
}
