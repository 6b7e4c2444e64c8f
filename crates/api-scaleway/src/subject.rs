//! What a request is about, as its path says it: refusals name it.

use super::path_segments;
use conclave_api::{query::Query, routes::About};
use conclave_cluster::model::Action;

/// How refusals name it.
pub(super) struct Subject<'a>(pub(super) &'a About);

impl Subject<'_> {
    /// What was to be done, as rights are called here.
    pub(super) fn verb(&self) -> &'static str {
        match self.0.action {
            None | Some(Action::Get | Action::Info | Action::List) => "read",
            Some(Action::Delete | Action::DeleteVersion) => "delete",
            Some(_) => "write",
        }
    }

    /// The path that was asked for.
    pub(super) fn path(&self) -> &str {
        self.0.uri.path()
    }

    /// The kind of its secret, and which that is.
    pub(super) fn secret(&self) -> (&'static str, String) {
        let in_path = self.after("secrets").filter(|part| *part != "browse");
        ("secret", in_path.map_or_else(|| self.named(), ToOwned::to_owned))
    }

    /// The same of its version.
    pub(super) fn version(&self) -> (&'static str, String) {
        let (_, secret) = self.secret();
        let revision = self.after("versions").unwrap_or_default();
        ("secret_version", format!("{secret}/{revision}"))
    }

    /// What stands in the path after a word.
    fn after(&self, word: &str) -> Option<&str> {
        path_segments::part(self.0.uri.path(), word)
    }

    /// What the query names, where the path does not; nothing where neither does.
    fn named(&self) -> String {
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
    fn a_path_or_a_query_names_it() {
        let about = |uri: &str| About {
            action: None,
            uri: uri.parse().expect("it is an address"),
        };
        let secret = |uri: &str| Subject(&about(uri)).secret();
        let path = "/v1beta1/regions/fr-par/secrets/1-2";
        assert_eq!(secret(path), ("secret", "1-2".to_owned()));
        let version = about(&format!("{path}/versions/latest/access"));
        assert_eq!(
            Subject(&version).version(),
            ("secret_version", "1-2/latest".to_owned())
        );
        let by_path =
            "/v1beta1/regions/fr-par/secrets-by-path/versions/3/access?secret_path=%2Fa%2F&secret_name=b";
        assert_eq!(Subject(&about(by_path)).version().1, "/a/b/3");
        for unnamed in [
            "/v1beta1/regions/fr-par/secrets",
            "/v1beta1/regions/fr-par/secrets/browse?prefix=/a",
        ] {
            assert_eq!(secret(unnamed).1, "", "{unnamed}");
        }
    }
}
