//! Name constraints: their encoding, and whether they permit a certificate's names.
//!
//! As in Vault and Go, a domain includes its subdomains for every kind of name, and a leading dot means only those.

use crate::{
    AltNames, Result,
    alt_names::{DNS_NAME, EMAIL_ADDRESS, IP_ADDRESS, URI, ascii, encode_texts, ip_address, octets},
    der::{self, Malformed, Parsed, Reader},
    invalid, quote,
};
use ipnet::IpNet;
use std::{fmt::Display, net::IpAddr};

/// The most comparisons of a name with a constraint for one new certificate. Go's verifier has the same limit.
pub(crate) const COMPARISON_LIMIT: usize = 250_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameConstraints {
    /// A kind of name without an entry is not restricted.
    pub permitted: Subtrees,
    pub excluded: Subtrees,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtrees {
    pub dns_domains: Vec<String>,
    pub ip_ranges: Vec<IpNet>,
    /// Mailboxes or domains.
    pub email_addresses: Vec<String>,
    pub uri_domains: Vec<String>,
}

impl NameConstraints {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Skips the constraints that this type cannot represent, such as on directory names.
    pub(crate) fn from_der(der: &[u8]) -> Parsed<Self> {
        let mut reader = Reader::of_sequence(der)?;
        let mut read =
            |number| Subtrees::from_content(reader.optional(der::constructed(number))?.unwrap_or_default());
        let (permitted, excluded) = (read(0)?, read(1)?);
        reader.finish().map(|()| Self { permitted, excluded })
    }

    /// No bytes if there are no constraints.
    pub(crate) fn to_der(&self) -> Result<Vec<u8>> {
        Ok(der::optional_list(
            der::SEQUENCE,
            [self.permitted.to_der(0)?, self.excluded.to_der(1)?],
        ))
    }

    /// Whether a domain or any of its subdomains is allowed.
    pub(crate) fn allows_part_of(&self, domain: &str) -> bool {
        let (permitted, excluded) = (&self.permitted.dns_domains, &self.excluded.dns_domains);
        let overlaps = |base: &String| is_within(domain, base) || is_within(base, domain);
        !excluded.iter().any(|base| is_within(domain, base))
            && (permitted.is_empty() || permitted.iter().any(overlaps))
    }

    /// Checks every name. `budget` is the number of comparisons that are left, and the error is the reason.
    pub(crate) fn check(&self, names: &AltNames, budget: &mut usize) -> std::result::Result<(), String> {
        let Self { permitted, excluded } = self;
        for name in &names.dns_names {
            if !is_domain(name) {
                return Err(format!("cannot parse DNS name {}", quote(name)));
            }
            let lists = [&permitted.dns_domains[..], &excluded.dns_domains[..]];
            check_name("DNS name", name, lists, budget, |domain| is_within(name, domain))?;
        }
        for name in &names.email_addresses {
            let (user, host) =
                mailbox(name).ok_or_else(|| format!("cannot parse email address {}", quote(name)))?;
            let lists = [&permitted.email_addresses[..], &excluded.email_addresses[..]];
            check_name("email address", name, lists, budget, |constraint| {
                match mailbox(constraint) {
                    Some((other_user, other_host)) => {
                        user == other_user && host.eq_ignore_ascii_case(other_host)
                    }
                    None => is_within(host, constraint),
                }
            })?;
        }
        let lists = [&permitted.uri_domains[..], &excluded.uri_domains[..]];
        for name in names
            .uris
            .iter()
            .filter(|_| lists.iter().any(|list| !list.is_empty()))
        {
            let host = host_name(name).ok_or_else(|| {
                format!(
                    "URI {} has no host name, so it cannot be matched against constraints",
                    quote(name)
                )
            })?;
            check_name("URI", name, lists, budget, |domain| is_within(host, domain))?;
        }
        for address in &names.ip_addresses {
            let lists = [&permitted.ip_ranges[..], &excluded.ip_ranges[..]];
            check_name("IP address", &address.to_string(), lists, budget, |range| {
                range.contains(address)
            })?;
        }
        Ok(())
    }
}

pub(crate) fn check_name<T: Display>(
    kind: &str,
    name: &str,
    [permitted, excluded]: [&[T]; 2],
    budget: &mut usize,
    matches: impl Fn(&T) -> bool,
) -> std::result::Result<(), String> {
    *budget = budget
        .checked_sub(permitted.len() + excluded.len())
        .ok_or_else(|| format!("its names need more than {COMPARISON_LIMIT} comparisons with constraints"))?;
    if let Some(constraint) = excluded.iter().find(|constraint| matches(constraint)) {
        let constraint = quote(&constraint.to_string());
        return Err(format!(
            "{kind} {} is excluded by constraint {constraint}",
            quote(name)
        ));
    }
    match permitted.is_empty() || permitted.iter().any(matches) {
        true => Ok(()),
        false => Err(format!(
            "{kind} {} is not permitted by any constraint",
            quote(name)
        )),
    }
}

impl Subtrees {
    fn from_content(content: &[u8]) -> Parsed<Self> {
        let (mut reader, mut subtrees) = (Reader::new(content), Self::default());
        while !reader.is_empty() {
            let base = reader.enter(der::SEQUENCE)?.any()?;
            match base.tag {
                DNS_NAME => subtrees.dns_domains.push(ascii(base.content)?),
                EMAIL_ADDRESS => subtrees.email_addresses.push(ascii(base.content)?),
                URI => subtrees.uri_domains.push(ascii(base.content)?),
                IP_ADDRESS => {
                    let (address, mask) = base.content.split_at(base.content.len() / 2);
                    let (address, mask) = (ip_address(address)?, ip_address(mask)?);
                    let range = IpNet::with_netmask(address, mask);
                    subtrees
                        .ip_ranges
                        .push(range.map_err(|_| Malformed("an IP range has an invalid mask"))?);
                }
                _ => {}
            }
        }
        match subtrees.find_invalid() {
            Some(_) => Err(Malformed("a name constraint is not a domain or a mailbox")),
            None => Ok(subtrees),
        }
    }

    fn to_der(&self, number: u8) -> Result<Vec<u8>> {
        if let Some(constraint) = self.find_invalid() {
            return Err(invalid(format!(
                "{} is not a valid name constraint",
                quote(constraint)
            )));
        }
        let encode_range =
            |range: &IpNet| der::encode(IP_ADDRESS, &[&octets(range.network()), &octets(range.netmask())]);
        let mut bases = encode_texts(DNS_NAME, &self.dns_domains)?;
        bases.extend(self.ip_ranges.iter().map(encode_range));
        bases.extend(encode_texts(EMAIL_ADDRESS, &self.email_addresses)?);
        bases.extend(encode_texts(URI, &self.uri_domains)?);
        Ok(der::optional_list(
            der::constructed(number),
            bases.iter().map(|base| der::sequence(&[base])),
        ))
    }

    /// A constraint because of which Go would reject the whole certificate.
    fn find_invalid(&self) -> Option<&String> {
        let is_suffix = |text: &str| text.is_empty() || is_domain(text.strip_prefix('.').unwrap_or(text));
        let is_email = |text: &str| {
            if text.contains('@') {
                mailbox(text).is_some()
            } else {
                is_suffix(text)
            }
        };
        let dns_domains = self.dns_domains.iter().filter(|text| !is_suffix(text));
        let email_addresses = self.email_addresses.iter().filter(|text| !is_email(text));
        let uri_domains = self
            .uri_domains
            .iter()
            .filter(|text| !is_suffix(text) || text.parse::<IpAddr>().is_ok());
        dns_domains.chain(email_addresses).chain(uri_domains).next()
    }
}

fn is_domain(text: &str) -> bool {
    text.split('.')
        .all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// The empty constraint includes every name.
fn is_within(name: &str, constraint: &str) -> bool {
    let Some(start) = name.len().checked_sub(constraint.len()) else {
        return false;
    };
    let (head, tail) = name.as_bytes().split_at(start);
    let is_at_label = constraint.is_empty() || constraint.starts_with('.') || matches!(head, [] | [.., b'.']);
    is_at_label && tail.eq_ignore_ascii_case(constraint.as_bytes())
}

/// The user and the host of an email address. Quoting is removed, so that it cannot evade an exclusion.
fn mailbox(address: &str) -> Option<(String, &str)> {
    let (user, host) = address.rsplit_once('@')?;
    let is_quoted = user.len() >= 2 && user.starts_with('"') && user.ends_with('"');
    let is_plain = is_domain(user) && !user.contains(['@', '"', '(', ')', ',', ':', ';', '<', '>', '[', ']']);
    ((is_quoted || is_plain) && is_domain(host)).then(|| (user.replace(['"', '\\'], ""), host))
}

/// The host of a URI, unless it is an IP address or parsers could disagree about it.
fn host_name(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host_and_port = authority.rsplit('@').next()?;
    let (host, port) = host_and_port.split_once(':').unwrap_or((host_and_port, ""));
    let is_valid = !scheme.contains(['/', '?', '#'])
        && !authority.contains('\\')
        && port.bytes().all(|byte| byte.is_ascii_digit())
        && is_domain(host)
        && !host.contains(['[', '%'])
        && host.parse::<IpAddr>().is_err();
    is_valid.then_some(host)
}
