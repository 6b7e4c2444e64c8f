//! The extractor for query parameters. An empty parameter counts as absent, because clients send unset ones
//! that way.

use super::{
    argument::{ArgumentError, Reason},
    errors::ScalewayError,
};
use axum::extract::FromRequestParts;
use conclave_api::query::Query;
use hyper::http::request::Parts;

/// The parameters of a query, in order.
pub(super) struct ScalewayQuery(Query);

/// The requested page of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Page {
    /// The number of items before the page.
    pub(super) skip: usize,
    /// The maximum number of items on the page.
    pub(super) limit: usize,
}

impl<S: Sync> FromRequestParts<S> for ScalewayQuery {
    type Rejection = ScalewayError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ScalewayError> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

impl ScalewayQuery {
    /// The default page size. Recorded responses of Scaleway's service have up to 37 items without
    /// `page_size`.
    const PAGE_SIZE: u32 = 50;
    const PAGE_SIZE_MAX: u32 = 100;

    pub(super) fn parse(query: &str) -> Self {
        Self(Query::parse(query).without_empty_values())
    }

    /// All values of a repeatable parameter.
    pub(super) fn texts(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.values(name)
    }

    /// The first value of a parameter.
    pub(super) fn text(&self, name: &'static str) -> Option<&str> {
        self.0.first(name)
    }

    /// A boolean parameter. Python's `True` and `False` are accepted too.
    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, ArgumentError> {
        let flag = |text: &str| match text {
            "true" | "True" | "1" => Ok(true),
            "false" | "False" | "0" => Ok(false),
            _ => Err(Reason::Format.error(name, "must be true or false")),
        };
        self.text(name).map(flag).transpose()
    }

    /// Parses `page` and `page_size`. Pages are numbered from 1.
    pub(super) fn page(&self) -> Result<Page, ArgumentError> {
        let number = self.number("page")?.unwrap_or(1);
        if number == 0 {
            return Err(Reason::Constraint.error("page", "the first page is 1"));
        }
        let size = match self.number("page_size")?.unwrap_or_default() {
            0 => Self::PAGE_SIZE,
            size if size <= Self::PAGE_SIZE_MAX => size,
            _ => {
                let help = format!("must be at most {}", Self::PAGE_SIZE_MAX);
                return Err(Reason::Constraint.error("page_size", help));
            }
        };
        let (number, size) = (number as usize, size as usize);
        Ok(Page {
            skip: (number - 1) * size,
            limit: size,
        })
    }

    fn number(&self, name: &'static str) -> Result<Option<u32>, ArgumentError> {
        let number = |text: &str| {
            let is_number = text.bytes().all(|digit| digit.is_ascii_digit());
            let number = is_number.then(|| text.parse().ok()).flatten();
            number.ok_or_else(|| Reason::Format.error(name, "must be a non-negative integer"))
        };
        self.text(name).map(number).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_read_as_clients_write_them() {
        let query = ScalewayQuery::parse(
            "tags=a&tags=b+c&ephemeral=True&scheduled_for_deletion=false&name=&path=%2Fa",
        );
        assert_eq!(query.texts("tags").collect::<Vec<_>>(), ["a", "b c"]);
        assert_eq!(query.flag("ephemeral"), Ok(Some(true)));
        assert_eq!(query.flag("scheduled_for_deletion"), Ok(Some(false)));
        assert_eq!((query.text("name"), query.text("path")), (None, Some("/a")));
        assert_eq!(
            query.flag("path").map_err(|refused| refused.argument),
            Err("path")
        );
    }

    #[test]
    fn pages_have_a_number_and_a_size() {
        let page = |query| ScalewayQuery::parse(query).page();
        for (query, skip, limit) in [
            ("", 0, 50),
            ("page=1&page_size=0", 0, 50),
            ("page=3", 100, 50),
            ("page=2&page_size=100", 100, 100),
            ("page=4294967295&page_size=100", 429_496_729_400, 100),
        ] {
            assert_eq!(page(query), Ok(Page { skip, limit }), "{query}");
        }
        for (query, argument, reason) in [
            ("page=0", "page", Reason::Constraint),
            ("page=-1", "page", Reason::Format),
            ("page=one", "page", Reason::Format),
            ("page=%2B1", "page", Reason::Format),
            ("page=4294967296", "page", Reason::Format),
            ("page_size=101", "page_size", Reason::Constraint),
        ] {
            let refused = page(query).expect_err(query);
            assert_eq!((refused.argument, refused.reason), (argument, reason), "{query}");
        }
    }
}
