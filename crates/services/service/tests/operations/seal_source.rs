//! Tests of the seal interface with a mock key service instead of key files. The service is sometimes
//! unavailable.

use super::fixture::{OneNode, ServiceLayer, deadline, root};
use conclave_cluster::command::VersionRef;
use conclave_seal::{Key, KeyFiles, ProviderError, SealProvider, SealSource, SealedReason};
use conclave_service::operations::OperationLimits;
use futures::future::{BoxFuture, FutureExt};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};
use tokio::sync::Notify;

/// Wraps a key by storing it, with its context, under a number.
struct MockKeyService {
    id: &'static str,
    answers: AtomicBool,
    kept: Mutex<Vec<(Vec<u8>, Key)>>,
}

impl MockKeyService {
    fn new(id: &'static str) -> Arc<Self> {
        Arc::new(Self {
            id,
            answers: AtomicBool::new(true),
            kept: Mutex::default(),
        })
    }

    fn check(&self) -> Result<(), ProviderError> {
        if self.answers.load(Ordering::SeqCst) {
            Ok(())
        } else {
            Err(ProviderError::Unavailable("the service is away".to_owned()))
        }
    }
}

impl SealProvider for MockKeyService {
    fn id(&self) -> &str {
        self.id
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        async move {
            self.check()?;
            let mut keys = self.kept.lock().unwrap();
            keys.push((context.to_vec(), key.clone()));
            Ok(vec![u8::try_from(keys.len() - 1).unwrap()])
        }
        .boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        async move {
            self.check()?;
            let keys = self.kept.lock().unwrap();
            match keys.get(usize::from(wrapped[0])) {
                Some((bound, key)) if bound == context => Ok(key.clone()),
                _ => Err(ProviderError::CannotUnwrap {
                    id: self.id.to_owned(),
                }),
            }
        }
        .boxed()
    }
}

/// Several services. The first is the configured one.
struct MockKeyServices(Vec<Arc<MockKeyService>>);

impl SealSource for MockKeyServices {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        Ok(self.0[0].clone())
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        match self.0.iter().find(|service| service.id == id) {
            Some(service) => Ok(service.clone()),
            None => Err(SealedReason::WrongSealKey {
                needed: id.to_owned(),
                configured: self.0[0].id.to_owned(),
            }),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_service_works_like_a_key_file() {
    let node = OneNode::start().await;
    let (first, second) = (MockKeyService::new("service-1"), MockKeyService::new("service-2"));
    let start = |services: &[&Arc<MockKeyService>]| {
        let source = MockKeyServices(services.iter().map(|&service| service.clone()).collect());
        let (operations, sealer) = node.service_parts(Arc::new(source), OperationLimits::default());
        ServiceLayer {
            operations,
            sealer,
            key_files: Arc::new(KeyFiles::new(None)),
        }
    };
    let away = SealedReason::SealKey("the service is away".to_owned());

    // The keyring is created only when the service responds.
    first.answers.store(false, Ordering::SeqCst);
    let edge = start(&[&first, &second]);
    edge.wait(|status| {
        let reason = status.sealed.as_ref().map(ToString::to_string);
        reason.is_some_and(|reason| reason.contains("the service is away"))
    })
    .await;
    first.answers.store(true, Ordering::SeqCst);
    edge.sealer.retry_and_wait(deadline()).await.unwrap();
    edge.put(&root(), "app", "v").await.unwrap();

    // An unsealed node keeps serving while the service is down. A new one waits.
    let other = start(&[&first]);
    other.wait(|status| status.sealed.is_none()).await;
    first.answers.store(false, Ordering::SeqCst);
    other.sealer.retry_and_wait(deadline()).await.unwrap();
    assert_eq!(
        other.get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );
    assert!(other.sealer.status().borrow().warning.is_some());
    let late = start(&[&first]);
    late.wait(|status| status.sealed.as_ref() == Some(&away)).await;
    first.answers.store(true, Ordering::SeqCst);
    late.sealer.retry_and_wait(deadline()).await.unwrap();

    // Rotate the data key, then rekey.
    assert_eq!(edge.sealer.rotate(deadline()).await.unwrap(), 2);
    edge.sealer.rekey(&*second, deadline()).await.unwrap();
    let fresh = start(&[&second]);
    let status = fresh.wait(|status| status.sealed.is_none()).await;
    assert_eq!(status.seal_key_id.as_deref(), Some("service-2"));
    assert_eq!(
        fresh.get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );
    let old = start(&[&first]);
    old.wait(|status| matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })))
        .await;
}

/// Panics on its first call.
struct PanicsOnce(MockKeyServices, AtomicBool);

impl SealSource for PanicsOnce {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        assert!(self.1.swap(true, Ordering::SeqCst), "as the test wants");
        self.0.configured()
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        self.0.with_id(id)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsealing_is_retried_after_a_panic() {
    let node = OneNode::start().await;
    let source = PanicsOnce(
        MockKeyServices(vec![MockKeyService::new("service")]),
        AtomicBool::new(false),
    );
    let (operations, sealer) = node.service_parts(Arc::new(source), OperationLimits::default());
    let edge = ServiceLayer {
        operations,
        sealer,
        key_files: Arc::new(KeyFiles::new(None)),
    };
    edge.wait(|status| status.sealed.is_none()).await;
}

/// A service whose responses can be delayed.
#[derive(Clone)]
struct DelayedService {
    service: Arc<MockKeyService>,
    gate: Arc<tokio::sync::Mutex<()>>,
    /// Notified when a call waits at the closed gate.
    waits: Arc<Notify>,
}

impl SealProvider for DelayedService {
    fn id(&self) -> &str {
        self.service.id
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        self.service.wrap(key, context)
    }

    fn unwrap<'a>(
        &'a self,
        wrapped: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        async move {
            if self.gate.try_lock().is_err() {
                self.waits.notify_one();
            }
            drop(self.gate.lock().await);
            self.service.unwrap(wrapped, context).await
        }
        .boxed()
    }
}

impl SealSource for DelayedService {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        Ok(Arc::new(self.clone()))
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        MockKeyServices(vec![self.service.clone()]).with_id(id)?;
        self.configured()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_does_not_restore_leaked_keys() {
    let node = OneNode::start().await;
    let (leaked, new) = (MockKeyService::new("leaked"), MockKeyService::new("new"));
    let start = |source: Arc<dyn SealSource>| {
        let (operations, sealer) = node.service_parts(source, OperationLimits::default());
        ServiceLayer {
            operations,
            sealer,
            key_files: Arc::new(KeyFiles::new(None)),
        }
    };
    let edge = start(Arc::new(MockKeyServices(vec![leaked.clone(), new.clone()])));
    edge.wait(|status| status.sealed.is_none()).await;
    let held_up = DelayedService {
        service: leaked,
        gate: Arc::default(),
        waits: Arc::default(),
    };
    let late = start(Arc::new(held_up.clone()));
    late.wait(|status| status.sealed.is_none()).await;

    // While the node reads an earlier write, the keys are replaced and written again.
    let closed = held_up.gate.lock().await;
    edge.sealer.rotate(deadline()).await.unwrap();
    held_up.waits.notified().await;
    edge.sealer.rekey(&*new, deadline()).await.unwrap();
    edge.sealer.rotate_after_leak(deadline()).await.unwrap();
    edge.sealer.rotate(deadline()).await.unwrap();
    drop(closed);
    let status = late
        .wait(|status| status.sealed.is_some() || status.warning.is_some())
        .await;
    assert!(
        matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })),
        "{status:?}"
    );
    assert_eq!(edge.sealer.status().borrow().key_term, Some(4));
}
