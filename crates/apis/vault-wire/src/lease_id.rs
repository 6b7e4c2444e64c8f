//! Parses lease IDs, and the `sys/` paths that contain them.

use conclave_cluster::model::LeaseId;

/// The request field for a lease ID.
pub const ID: &str = "lease_id";

/// Splits a lease ID into its path and its lease.
pub fn parse(id: &str) -> Option<(&str, LeaseId)> {
    let (path, name) = id.rsplit_once('/')?;
    let digits = name.strip_prefix('h')?.split('.').next()?;
    let is_hex = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let number = u128::from_str_radix(digits, 16).ok().filter(|_| is_hex)?;
    Some((path, LeaseId(number.to_be_bytes())))
}

/// The namespace ID in a lease ID's suffix, if it has one.
pub fn namespace_in_id(id: &str) -> Option<&str> {
    parse(id)?;
    Some(id.rsplit_once('/')?.1.split_once('.')?.1).filter(|id| !id.is_empty())
}

/// Splits a path below `sys/` into the lease operation and its argument, if any.
pub fn split_lease_path(path: &str) -> (&str, Option<&str>) {
    let path = path.strip_prefix("leases/").unwrap_or(path);
    match path.split_once('/') {
        Some((operation, to)) => (operation, Some(to).filter(|to| !to.is_empty())),
        None => (path, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_a_path_and_a_lease() {
        let digits = "00112233445566778899aabbccddeeff";
        for (id, path, namespace) in [
            (
                format!("auth/approle/login/h{digits}"),
                Some("auth/approle/login"),
                None,
            ),
            (
                format!("auth/token/create/h{digits}.1234abcd"),
                Some("auth/token/create"),
                Some("1234abcd"),
            ),
            (format!("auth/token/create/{digits}"), None, None),
            (format!("h{digits}"), None, None),
            ("auth/token/create/h0011".to_owned(), None, None),
            (format!("a/h+{}", &digits[1..]), None, None),
            (String::new(), None, None),
        ] {
            assert_eq!(parse(&id).map(|(path, _)| path), path, "{id}");
            assert_eq!(namespace_in_id(&id), namespace, "{id}");
            assert!(parse(&id).is_none_or(|(_, lease)| lease.to_string() == digits));
        }
    }
}
