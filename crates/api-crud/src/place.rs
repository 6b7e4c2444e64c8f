//! Where URIs lead: a mount of the root namespace is a store, and the rest of a URI's path the name of a secret in it. A mount
//! may be disabled or moved at another node while a call is on its way: then the call is refused.

use super::{
    errors::Refusal,
    uri::{Provider, SecretUri, UriCode},
};
use conclave_api::Edge;
use conclave_cluster::command::Precondition;
use conclave_identity::{By, Judge, Judgement, Unjudged};
use conclave_service::{
    mounts::{Engine, Found},
    operations::{Caller, OperationError},
};
use conclave_types::name::{FullName, SecretName, StoreName, StorePath};
use futures::future::BoxFuture;
use std::{io, sync::Arc};
use tokio::time::Instant;

/// The store that a URI leads to.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) store: StorePath,
    led: Led,
    /// What has to hold for that.
    by: Vec<Precondition>,
    /// What has to lie there, where somebody decided about just that.
    decided: Vec<Precondition>,
}

/// The mounts that URIs of one call lead to. Empty for `yaml://`, which has none.
#[derive(Clone, Default)]
struct Led(Vec<(String, StorePath)>);

/// The store of `yaml://`.
const YAML: &str = "yaml";

impl Place {
    pub(super) async fn of(edge: &Edge, uri: &SecretUri) -> Result<Self, Refusal> {
        if uri.provider == Provider::Yaml {
            return Ok(Self {
                store: StorePath {
                    store: StoreName::new(YAML).expect("it is short and plain"),
                    ..StorePath::setec()
                },
                led: Led::default(),
                by: Vec::new(),
                decided: Vec::new(),
            });
        }
        let path = format!("{}/", uri.mount);
        let mut led = find_store(edge, &path).await?;
        if led.is_none() {
            // Another node may just have upgraded the mount to version 2.
            let barrier = edge.cluster.read_barrier(edge.deadline()).await;
            barrier.map_err(OperationError::from)?;
            led = find_store(edge, &path).await?;
        }
        let foreign =
            || UriCode::TenantMountMismatch.because("the URI's mount is none of this cluster's stores");
        let (store, by) = led.ok_or_else(foreign)?;
        Ok(Self {
            led: Led(vec![(path, store.clone())]),
            store,
            by,
            decided: Vec::new(),
        })
    }

    /// The secret that a URI names there.
    pub(super) fn secret(&self, uri: &SecretUri) -> Result<FullName, Refusal> {
        let name = name_in_store(uri);
        if name.is_empty() {
            let reason = "the URI names a store, and no secret in it";
            return Err(UriCode::IllegalSegment.because(reason).into());
        }
        let name = SecretName::new(name);
        let name = name.map_err(|error| UriCode::IllegalSegment.because(error.to_string()))?;
        Ok(self.store.secret(name))
    }

    /// The same, as long as what somebody decided about lies there.
    pub(super) fn decided_about(mut self, standing: Option<Precondition>) -> Self {
        self.decided.extend(standing);
        self
    }

    /// The same, as long as the other place is where it is as well.
    pub(super) fn beside(mut self, other: &Self) -> Self {
        self.decided.extend_from_slice(&other.decided);
        self.led.0.extend_from_slice(&other.led.0);
        self.by.extend_from_slice(&other.by);
        self
    }

    /// A caller whose call is done only as long as its URIs lead here.
    pub(super) fn bind(&self, edge: &Arc<Edge>, caller: Caller) -> Caller {
        if self.led.0.is_empty() && self.decided.is_empty() {
            return caller;
        }
        let judge = Leading {
            edge: edge.clone(),
            led: self.led.clone(),
            decided: self.decided.clone(),
        };
        let by = [&self.by[..], &self.decided].concat();
        Caller {
            basis: caller.basis.clone().and(Arc::new(judge), by),
            ..caller
        }
    }
}

/// What a URI names within its store. All that `yaml://` names lies in one: there the mount is a part of the name.
pub(super) fn name_in_store(uri: &SecretUri) -> String {
    match uri.provider {
        Provider::Yaml if uri.path.is_empty() => uri.mount.clone(),
        Provider::Yaml => format!("{}/{}", uri.mount, uri.path),
        Provider::Objects { .. } => uri.path.clone(),
    }
}

/// The versioned store at a mount path, and the preconditions under which it stays there.
async fn find_store(edge: &Edge, path: &str) -> Result<Option<(StorePath, Vec<Precondition>)>, Refusal> {
    let found = edge.mounts.find("", path, edge.deadline()).await?;
    Ok(found.and_then(|found| Some((store_at(&found, path)?, found.by))))
}

fn store_at(found: &Found<'_>, path: &str) -> Option<StorePath> {
    let mounted = found.mounted.as_ref();
    let mounted = mounted.filter(|mounted| mounted.path == path && mounted.mount.engine == Engine::KvV2);
    mounted.map(|mounted| mounted.store())
}

/// Whether the URIs of a call still lead where they did.
struct Leading {
    edge: Arc<Edge>,
    led: Led,
    decided: Vec<Precondition>,
}

impl Leading {
    /// `None`: one of them does not.
    async fn look(&self, by: By, deadline: Instant) -> Result<Option<Vec<Precondition>>, OperationError> {
        self.edge.cluster.read_barrier(deadline).await?;
        let mut conditions = Vec::new();
        for (path, store) in &self.led.0 {
            let found = self.edge.mounts.look("", path, by, deadline).await?;
            let found = found.filter(|found| store_at(found, path).as_ref() == Some(store));
            let Some(found) = found else { return Ok(None) };
            conditions.extend(found.by);
        }
        conditions.extend_from_slice(&self.decided);
        Ok(Some(conditions))
    }

    /// Whether what was decided about still lies there. Of another secret nothing was decided: whoever asks again is told.
    fn is_as_decided(&self) -> io::Result<bool> {
        let view = self.edge.cluster.view();
        for condition in &self.decided {
            if let Precondition::StillThere { place, secret } = condition
                && view.place(place)?.and_then(|place| place.secret) != *secret
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Judge for Leading {
    fn judge(&self, by: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            let led = self.look(by, deadline).await?;
            if !self.is_as_decided()? {
                return Err(Unjudged::Changed);
            }
            Ok(Judgement {
                is_allowed: led.is_some(),
                by: led.unwrap_or_default(),
            })
        })
    }
}
