//! Recovers a connection's URL from the form in which Vault returns it.
//!
//! Vault passes it through Go's URL parser. That replaces the password of a real URL with `xxxxx`, percent-encodes
//! PostgreSQL's keyword form, and leaves a password in that form, in a query or in MySQL's form readable.

use percent_encoding::percent_decode_str;
use std::ops::Range;
use zeroize::Zeroizing;

pub const PASSWORD_TEMPLATE: &str = "{{password}}";
const REDACTED_PASSWORD: &str = "xxxxx";

/// Returns the URL with `{{password}}` in place of its password, and that password if it is readable.
pub fn separate_password(returned_url: &str) -> (String, Option<Zeroizing<String>>) {
    let is_url = returned_url.contains("://");
    let is_keyword_form = !is_url
        && returned_url
            .split(['@', ':', '/'])
            .next()
            .is_some_and(|start| start.contains('='));
    let url = Zeroizing::new(match is_keyword_form && !returned_url.contains(' ') {
        true => decode(returned_url),
        false => returned_url.to_owned(),
    });
    let range = match is_keyword_form {
        _ if url.contains(PASSWORD_TEMPLATE) => None,
        true => parameter_value(&url, &[' ']),
        false => password_before_host(&url).or_else(|| parameter_value(&url, &['?', '&'])),
    };
    let Some(range) = range.filter(|range| !range.is_empty()) else {
        return (url.to_string(), None);
    };
    let password = match &url[range.clone()] {
        REDACTED_PASSWORD if is_url => None,
        text if is_url => Some(decode(text)),
        // The operator supplies one that needs unescaping.
        text if is_keyword_form && text.contains('\\') => None,
        text => Some(text.to_owned()),
    };
    let template = format!("{}{PASSWORD_TEMPLATE}{}", &url[..range.start], &url[range.end..]);
    (template, password.map(Zeroizing::new))
}

/// The password in `SCHEME://USER:PASSWORD@HOST/…` or in `USER:PASSWORD@tcp(HOST)/…`.
fn password_before_host(url: &str) -> Option<Range<usize>> {
    let authority = match url.find("://") {
        Some(position) => {
            let start = position + 3;
            start
                ..url[start..]
                    .find(['/', '?'])
                    .map_or(url.len(), |length| start + length)
        }
        None => 0..url.rfind('/')?,
    };
    let end = authority.start + url[authority.clone()].rfind('@')?;
    Some(authority.start + url[authority.start..end].find(':')? + 1..end)
}

/// The value of `password=`, without its quotes.
fn parameter_value(text: &str, separators: &[char]) -> Option<Range<usize>> {
    let is_parameter = |position: usize| position == 0 || text[..position].ends_with(separators);
    let (position, name) = text
        .match_indices("password=")
        .find(|(position, _)| is_parameter(*position))?;
    let start = position + name.len();
    let (start, terminators) = match text[start..].starts_with('\'') {
        true => (start + 1, &['\''][..]),
        false => (start, separators),
    };
    let mut is_escaped = false;
    let length = text[start..].find(|character: char| {
        let is_end = !is_escaped && terminators.contains(&character);
        is_escaped = !is_escaped && character == '\\';
        is_end
    });
    Some(start..length.map_or(text.len(), |length| start + length))
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_keeps_everything_but_its_password() {
        for (returned_url, template, password) in [
            (
                "postgresql://{{username}}:{{password}}@db:5432/app",
                "postgresql://{{username}}:{{password}}@db:5432/app",
                None,
            ),
            (
                "postgresql://root:xxxxx@db:5432/a@b",
                "postgresql://root:{{password}}@db:5432/a@b",
                None,
            ),
            (
                "postgresql://root@db:5432/app",
                "postgresql://root@db:5432/app",
                None,
            ),
            (
                "postgres://db/app?user=a&password=b%26c&x=1",
                "postgres://db/app?user=a&password={{password}}&x=1",
                Some("b&c"),
            ),
            (
                "host=db%20password=%7B%7Bpassword%7D%7D",
                "host=db password={{password}}",
                None,
            ),
            (
                "host=db%20password=a@b:c%20user=root",
                "host=db password={{password}} user=root",
                Some("a@b:c"),
            ),
            (
                "sslpassword=x%20password=%27a%20b%27",
                "sslpassword=x password='{{password}}'",
                Some("a b"),
            ),
            (
                r"password='a\' b' host=db",
                "password='{{password}}' host=db",
                None,
            ),
            (
                "root:p@ss/=@tcp(db:3306)/app?tls=true",
                "root:{{password}}@tcp(db:3306)/app?tls=true",
                Some("p@ss/="),
            ),
            ("root@tcp(db:3306)/", "root@tcp(db:3306)/", None),
        ] {
            let (url, revealed_password) = separate_password(returned_url);
            assert_eq!(url, template);
            assert_eq!(
                revealed_password.as_ref().map(|text| text.as_str()),
                password,
                "{returned_url}"
            );
        }
    }
}
