//! Derives from a request's path and query the resource that an error response names.

use super::path_segments;
use conclave_api::{query::Query, routes::RequestInfo};
use conclave_cluster::model::Action;

/// The resource and action of a request, in Scaleway's terms.
pub(super) struct ErrorSubject<'a>(pub(super) &'a RequestInfo);

impl ErrorSubject<'_> {
    /// The action, as Scaleway's permission errors name it.
    pub(super) fn verb(&self) -> &'static str {
        match self.0.action {
            None | Some(Action::Get | Action::Info | Action::List) => "read",
            Some(Action::Delete | Action::DeleteVersion) => "delete",
            Some(_) => "write",
        }
    }

    /// The request's path.
    pub(super) fn path(&self) -> &str {
        self.0.uri.path()
    }

    /// The resource kind and ID of the request's secret.
    pub(super) fn secret(&self) -> (&'static str, String) {
        let path_segment = self.segment_after("secrets").filter(|part| *part != "browse");
        (
            "secret",
            path_segment.map_or_else(|| self.queried_secret(), ToOwned::to_owned),
        )
    }

    /// The resource kind and ID of the request's version.
    pub(super) fn version(&self) -> (&'static str, String) {
        let (_, secret) = self.secret();
        let revision = self.segment_after("versions").unwrap_or_default();
        ("secret_version", format!("{secret}/{revision}"))
    }

    /// The path segment that follows `word`.
    fn segment_after(&self, word: &str) -> Option<&str> {
        path_segments::segment_after(self.0.uri.path(), word)
    }

    /// The secret that the query names, or an empty string.
    fn queried_secret(&self) -> String {
        let query = Query::parse(self.0.uri.query().unwrap_or_default());
        let path = query.first("secret_path").unwrap_or_default();
        match query.first("secret_name") {
            Some(name) => format!("{}/{name}", path.trim_end_matches('/')),
            None => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_comes_from_the_path_or_the_query() {
        let about = |uri: &str| RequestInfo {
            action: None,
            uri: uri.parse().expect("the URI is valid"),
        };
        let secret = |uri: &str| ErrorSubject(&about(uri)).secret();
        let path = "/v1beta1/regions/fr-par/secrets/1-2";
        assert_eq!(secret(path), ("secret", "1-2".to_owned()));
        let version = about(&format!("{path}/versions/latest/access"));
        assert_eq!(
            ErrorSubject(&version).version(),
            ("secret_version", "1-2/latest".to_owned())
        );
        let by_path =
            "/v1beta1/regions/fr-par/secrets-by-path/versions/3/access?secret_path=%2Fa%2F&secret_name=b";
        assert_eq!(ErrorSubject(&about(by_path)).version().1, "/a/b/3");
        for unnamed in [
            "/v1beta1/regions/fr-par/secrets",
            "/v1beta1/regions/fr-par/secrets/browse?prefix=/a",
        ] {
            assert_eq!(secret(unnamed).1, "", "{unnamed}");
        }
    }
}
