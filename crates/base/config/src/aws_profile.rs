//! Parses the format of `~/.aws/credentials`.

use conclave_types::credential;

/// The keys of one profile.
pub struct AwsProfile<'a> {
    pub key_id: &'a str,
    pub secret_key: &'a str,
    pub token: Option<&'a str>,
}

impl<'a> AwsProfile<'a> {
    /// Finds a profile's keys. The error never quotes the text.
    pub fn parse(text: &'a str, profile: &str) -> Result<Self, String> {
        let (mut section, mut settings) = (None, Vec::new());
        for line in text.lines().map(str::trim) {
            if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                section = Some(name.trim());
            } else if section == Some(profile) {
                settings.extend(line.split_once('='));
            }
        }
        let find = |name: &str| {
            let mut settings = settings.iter().rev();
            let setting = settings.find(|(key, _)| key.trim().eq_ignore_ascii_case(name));
            let setting = setting.filter(|(_, value)| !value.trim().is_empty());
            let word = setting.map(|&(_, value)| credential::parse(value));
            word.map(|word| word.ok_or_else(|| format!("{name} is not one word of printable ASCII")))
                .transpose()
        };
        let require = |name: &str| find(name)?.ok_or_else(|| format!("has no {name} under [{profile}]"));
        Ok(Self {
            key_id: require("aws_access_key_id")?,
            secret_key: require("aws_secret_access_key")?,
            token: find("aws_session_token")?,
        })
    }
}
