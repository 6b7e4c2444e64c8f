//! Logs in with the staged password if the database refuses the active one.
//!
//! That happens while a root rotation is unfinished, and after the cluster was restored from before one.

use conclave_database_driver::{
    Extension, Failure, ListedAccount, NewAccount, PasswordChange, Removal, RemovalOutcome, Target,
    TargetFuture,
};
use futures::FutureExt;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

pub(super) struct FallbackTarget {
    /// With the active and with the staged password.
    targets: [Arc<dyn Target>; 2],
    /// The index of the one to try first.
    preferred: AtomicUsize,
}

impl FallbackTarget {
    pub(super) fn new(active: Arc<dyn Target>, staged: Arc<dyn Target>) -> Self {
        Self {
            targets: [active, staged],
            preferred: AtomicUsize::new(0),
        }
    }

    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: impl Fn(&'a dyn Target) -> TargetFuture<'a, T> + Send + 'a,
    ) -> TargetFuture<'a, T> {
        async move {
            let first = self.preferred.load(Ordering::Relaxed);
            let result = operation(self.targets[first].as_ref()).await;
            // A refused login has changed nothing, so any operation can be repeated.
            if !matches!(result, Err(Failure::LoginRefused(_))) {
                return result;
            }
            let second = 1 - first;
            let result = operation(self.targets[second].as_ref()).await;
            if result.is_ok() {
                self.preferred.store(second, Ordering::Relaxed);
            }
            result
        }
        .boxed()
    }
}

impl Target for FallbackTarget {
    fn username(&self) -> &str {
        self.targets[0].username()
    }

    fn verify(&self) -> TargetFuture<'_, ()> {
        self.run(|target| target.verify())
    }

    fn missing_disconnect_privileges(&self) -> TargetFuture<'_, Vec<&'static str>> {
        self.run(|target| target.missing_disconnect_privileges())
    }

    fn server_run(&self) -> TargetFuture<'_, String> {
        self.run(|target| target.server_run())
    }

    fn exists<'a>(&'a self, name: &'a str) -> TargetFuture<'a, bool> {
        self.run(move |target| target.exists(name))
    }

    fn create<'a>(&'a self, account: NewAccount<'a>) -> TargetFuture<'a, ()> {
        self.run(move |target| target.create(account))
    }

    fn extend<'a>(&'a self, extension: Extension<'a>) -> TargetFuture<'a, ()> {
        self.run(move |target| target.extend(extension))
    }

    fn undo<'a>(&'a self, removal: Removal<'a>) -> TargetFuture<'a, RemovalOutcome> {
        self.run(move |target| target.undo(removal))
    }

    fn set_password<'a>(&'a self, change: PasswordChange<'a>) -> TargetFuture<'a, ()> {
        self.run(move |target| target.set_password(change))
    }

    fn accepts<'a>(&'a self, name: &'a str, password: &'a str) -> TargetFuture<'a, bool> {
        self.run(move |target| target.accepts(name, password))
    }

    fn accounts<'a>(&'a self, prefix: &'a str) -> TargetFuture<'a, Vec<ListedAccount>> {
        self.run(move |target| target.accounts(prefix))
    }
}
