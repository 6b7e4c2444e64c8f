//! The parameters of a request's query. Each API decides what an empty or a repeated parameter means.

use axum::{extract::FromRequestParts, http::request::Parts};
use std::convert::Infallible;

/// Decoded parameters, in their order.
pub struct Query(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

impl Query {
    /// Decodes a query, given without its `?`.
    pub fn parse(query: &str) -> Self {
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// Removes the parameters that have an empty value.
    pub fn without_empty_values(mut self) -> Self {
        self.0.retain(|(_, value)| !value.is_empty());
        self
    }

    /// All names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// All values of a parameter.
    pub fn values(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.pairs()
            .filter(move |(parameter, _)| *parameter == name)
            .map(|(_, value)| value)
    }

    /// The first value of a parameter.
    pub fn first(&self, name: &'static str) -> Option<&str> {
        self.values(name).next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_keep_their_order() {
        let query = Query::parse("a=&b=%2Fx+y&a=2&c");
        assert_eq!(query.values("a").collect::<Vec<_>>(), ["", "2"]);
        assert_eq!((query.first("c"), query.first("d")), (Some(""), None));
        let query = query.without_empty_values();
        assert_eq!(query.pairs().collect::<Vec<_>>(), [("b", "/x y"), ("a", "2")]);
    }
}
