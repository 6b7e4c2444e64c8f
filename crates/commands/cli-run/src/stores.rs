//! Sends each read to the mount of its name. Names stay as the user wrote them, so `MOUNT//` is removed from requests and
//! added to responses.

use crate::{
    CliError,
    location::{NameKind, Resolver},
    output::Format,
};
use conclave_client::{
    Client, ClientError, Omission, PartialValues,
    store::{Location, NamedValue, SecretPage, SecretSelector, VersionStatus},
};
use std::collections::BTreeMap;

/// The mounts of a command's names.
#[derive(Default)]
pub(crate) struct Stores {
    /// The mount of literal names.
    pub base: Location,
    /// The other mounts, by the `MOUNT//` that selects them.
    pub qualified: BTreeMap<String, Location>,
}

impl Stores {
    /// Resolves the names once, so that none changes its meaning during a watch.
    pub(crate) async fn resolve(
        &mut self,
        resolver: &Resolver,
        names: &[(String, NameKind)],
        format: Format,
    ) -> Result<(), CliError> {
        self.qualified.clear();
        let mut literal_names = Vec::new();
        for (text, kind) in names {
            let (location, name) = resolver.locate_and_warn(text, *kind, format).await?;
            match text.strip_suffix(name).unwrap_or_default() {
                "" => literal_names.push(text),
                qualifier => drop(self.qualified.insert(qualifier.to_owned(), location)),
            }
        }
        match literal_names
            .iter()
            .find(|name| !self.mount_of(name).0.is_empty())
        {
            Some(name) => Err(CliError::Invalid(format!(
                "{name:?} is a literal name, but another name that starts like it is in a mount; select one mount with --mount"
            ))),
            None => Ok(()),
        }
    }

    /// The name's `MOUNT//`, which is empty for a literal name, and its mount.
    pub(crate) fn mount_of(&self, name: &str) -> (&str, &Location) {
        let mount = self
            .qualified
            .iter()
            .find(|(qualifier, _)| name.starts_with(qualifier.as_str()));
        mount.map_or(("", &self.base), |(qualifier, location)| {
            (qualifier.as_str(), location)
        })
    }

    /// Whether `name` starts with `prefix`, in the same mount.
    pub(crate) fn is_below(&self, prefix: &str, name: &str) -> bool {
        name.starts_with(prefix) && self.mount_of(prefix).0 == self.mount_of(name).0
    }

    pub(crate) async fn listing(&self, client: &Client, prefix: &str) -> Result<SecretPage, ClientError> {
        let (qualifier, location) = self.mount_of(prefix);
        let mut page = client.store(location).listing(&prefix[qualifier.len()..]).await?;
        let names = page.secrets.iter_mut().map(|secret| &mut secret.name);
        for name in names.chain(&mut page.denied_directories) {
            name.insert_str(0, qualifier);
        }
        Ok(page)
    }

    /// Whether this version can still be read, with the same limits. It uses the metadata, because a read could use up a new
    /// read limit.
    pub(crate) async fn is_still_readable(
        &self,
        client: &Client,
        value: &NamedValue,
    ) -> Result<bool, ClientError> {
        let (qualifier, location) = self.mount_of(&value.name);
        let secret = client
            .store(location)
            .info(&value.name[qualifier.len()..])
            .await?;
        let limits = value.limits.map(|limits| (limits.expires_ms, limits.reads_left));
        Ok(secret.versions.iter().any(|version| {
            version.version == value.version
                && version.state == VersionStatus::Enabled
                && limits == Some((version.expires_ms, version.reads_left))
        }))
    }

    pub(crate) async fn get_available(
        &self,
        client: &Client,
        selectors: Vec<SecretSelector>,
        may_omit: &(dyn Fn(&Omission) -> bool + Sync),
    ) -> Result<PartialValues, ClientError> {
        let mut all = PartialValues::default();
        for (qualifier, selectors) in self.group(selectors) {
            let qualify = |omission: &Omission| {
                let mut omission = omission.clone();
                omission.name.insert_str(0, qualifier);
                omission
            };
            let store = client.store(self.mount_of(qualifier).1);
            let may_omit = |omission: &Omission| may_omit(&qualify(omission));
            let read = store.get_available(&selectors, &may_omit).await?;
            all.omissions.extend(read.omissions.iter().map(qualify));
            all.values.extend(qualify_values(qualifier, read.values));
            for (name, limits) in read.unchanged {
                all.unchanged.insert(format!("{qualifier}{name}"), limits);
            }
        }
        Ok(all)
    }

    fn group(&self, selectors: Vec<SecretSelector>) -> BTreeMap<&str, Vec<SecretSelector>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for mut selector in selectors {
            let (qualifier, _) = self.mount_of(&selector.name);
            selector.name.replace_range(..qualifier.len(), "");
            groups.entry(qualifier).or_default().push(selector);
        }
        groups
    }
}

fn qualify_values(qualifier: &str, mut values: Vec<NamedValue>) -> Vec<NamedValue> {
    for value in &mut values {
        value.name.insert_str(0, qualifier);
    }
    values
}
