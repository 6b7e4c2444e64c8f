//! The secrets and mounts of the denied requests that share one audit entry.

use super::{PlainRecord, Subject, redaction::redact_tokens};
use conclave_types::name::{NamespacePath, StoreName, StorePath};
use serde::{Deserialize, Serialize};

/// What the requests of an aggregated entry were about. The three parts add up to the entry's attempts.
///
/// It is part of an entry's canonical JSON, so the fields must stay in alphabetical order.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AggregatedSubjects {
    /// The first secrets and mounts that were requested.
    pub named: Vec<NamedSubject>,
    /// The number of requests that were about no secret or mount.
    pub other: u32,
    /// The number of requests that may have been about any secret.
    pub unnamed: u32,
}

/// A secret or a whole mount in [`AggregatedSubjects`]. The fields must stay in alphabetical order.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedSubject {
    /// The number of requests.
    pub attempts: u32,
    /// The secret's name. Absent for a whole mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The namespace; empty for the root namespace.
    pub namespace: String,
    /// The mount's store.
    pub store: String,
}

/// The `detail` of an entry whose requests had different subjects.
pub(super) const SEVERAL_DETAIL: &str = "several";
/// The details of requests that were rejected by a limit before their subject was known.
const OVER_LIMIT_DETAILS: [&str; 3] = [
    "over the rate",
    "over the records of a day",
    "a request over a vault quota",
];

impl AggregatedSubjects {
    /// The maximum number of names. With [`Self::NAMED_BYTES_MAX`], it bounds what a flood adds to the log.
    const NAMED_MAX: usize = 32;
    /// The maximum total length of the names, with their namespaces and stores.
    const NAMED_BYTES_MAX: usize = 2048;

    pub(super) fn add(&mut self, attempts: u32, subject: Subject<'_>) {
        let (name, namespace, store) = match subject {
            Subject::Secret(secret) => (Some(secret.name.as_str()), &secret.namespace, &secret.store),
            Subject::Store(store) => (None, &store.namespace, &store.store),
            Subject::Other(detail) if !OVER_LIMIT_DETAILS.contains(&detail) => {
                self.other = self.other.saturating_add(attempts);
                return;
            }
            Subject::Other(_) | Subject::Several => {
                self.unnamed = self.unnamed.saturating_add(attempts);
                return;
            }
        };
        self.add_named(NamedSubject {
            attempts,
            name: name.map(str::to_owned),
            namespace: namespace.as_str().to_owned(),
            store: store.as_str().to_owned(),
        });
    }

    pub(super) fn merge(&mut self, later: Self) {
        self.other = self.other.saturating_add(later.other);
        self.unnamed = self.unnamed.saturating_add(later.unnamed);
        later
            .named
            .into_iter()
            .for_each(|subject| self.add_named(subject));
    }

    fn add_named(&mut self, subject: NamedSubject) {
        if let Some(existing) = self.named.iter_mut().find(|existing| existing.is_same(&subject)) {
            existing.attempts = existing.attempts.saturating_add(subject.attempts);
            return;
        }
        let bytes: usize = self.named.iter().chain([&subject]).map(NamedSubject::bytes).sum();
        let name = subject.name.as_deref().unwrap_or_default();
        if self.named.len() < Self::NAMED_MAX && bytes <= Self::NAMED_BYTES_MAX && redact_tokens(name) == name
        {
            self.named.push(subject);
        } else {
            self.unnamed = self.unnamed.saturating_add(subject.attempts);
        }
    }
}

impl NamedSubject {
    /// The store that is the subject or contains it.
    pub fn store_path(&self) -> Option<StorePath> {
        Some(StorePath {
            namespace: NamespacePath::new(self.namespace.as_str()).ok()?,
            store: StoreName::new(self.store.as_str()).ok()?,
        })
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.name, &self.namespace, &self.store) == (&other.name, &other.namespace, &other.store)
    }

    fn bytes(&self) -> usize {
        self.name.as_ref().map_or(0, String::len) + self.namespace.len() + self.store.len()
    }
}

impl PlainRecord {
    /// The secrets and mounts that an aggregated entry names.
    pub fn named_subjects(&self) -> &[NamedSubject] {
        self.subjects.as_ref().map_or(&[], |subjects| &subjects.named)
    }

    /// The full paths of [`Self::named_subjects`]. `mount_path` returns a store's path, with a slash at its end.
    pub fn subject_paths(&self, mount_path: impl Fn(&StorePath) -> String) -> Vec<String> {
        let path = |subject: &NamedSubject| {
            Some(mount_path(&subject.store_path()?) + subject.name.as_deref().unwrap_or_default())
        };
        self.named_subjects().iter().filter_map(path).collect()
    }

    /// Whether a denial stands for requests that may have been about any secret.
    pub fn has_unnamed_subjects(&self) -> bool {
        let is_unspecific = |detail: &str| detail == SEVERAL_DETAIL || OVER_LIMIT_DETAILS.contains(&detail);
        match &self.subjects {
            Some(subjects) => subjects.unnamed > 0,
            None => self.store.is_none() && self.detail.as_deref().is_some_and(is_unspecific),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::name::FullName;

    fn total(subjects: &AggregatedSubjects) -> u32 {
        let named: u32 = subjects.named.iter().map(|subject| subject.attempts).sum();
        named + subjects.other + subjects.unnamed
    }

    #[test]
    fn names_are_bounded_and_every_request_is_counted() {
        for (name_bytes, named) in [(4, AggregatedSubjects::NAMED_MAX), (200, 9)] {
            let mut subjects = AggregatedSubjects::default();
            for number in 0..100 {
                let name = FullName::setec(format!("{number:0name_bytes$}")).unwrap();
                subjects.add(1, Subject::Secret(&name));
            }
            subjects.add(2, Subject::Other("status"));
            subjects.merge(subjects.clone());
            assert_eq!((subjects.named.len(), subjects.other), (named, 4));
            assert_eq!(total(&subjects), 204);
        }
    }

    #[test]
    fn tokens_and_requests_over_a_limit_are_unnamed() {
        let mut subjects = AggregatedSubjects::default();
        let token = FullName::setec("s.Ab3dEf6hIj9lMn2pQr5tUv8x").unwrap();
        subjects.add(1, Subject::Secret(&token));
        subjects.add(1, Subject::Other("over the rate"));
        assert_eq!((subjects.named.len(), subjects.unnamed), (0, 2));
    }
}
