//! Logs in with another stored password if the active one fails.
//!
//! That happens while a root rotation is unfinished, and after the cluster was restored from before one.

use conclave_database_driver::{
    AccountListing, Extension, Failure, LoginTest, NewAccount, PasswordChange, Removal, RemovalOutcome,
    ServerState, SessionGap, Target, TargetFuture,
};
use futures::{FutureExt, future::BoxFuture};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// A proxy may refuse a password with an error that the driver does not know. A slower failure is an outage, and waiting for it
/// again would exceed the time that callers allow for an operation.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// Whether another password might succeed where an operation has failed.
pub(super) fn may_be_refusal(failure: &Failure, started_at: Instant) -> bool {
    match failure {
        Failure::LoginRefused(_) => true,
        Failure::Unreachable(_) => started_at.elapsed() < REFUSAL_TIME_MAX,
        _ => false,
    }
}

pub(super) struct FallbackTarget {
    /// One for each password, starting with the active one.
    targets: Vec<Arc<dyn Target>>,
    /// The index of the one to try first.
    preferred: AtomicUsize,
    /// Whether the root password was rotated. For that, a server that has its accounts in memory saves all of them.
    has_saved_accounts: bool,
}

impl FallbackTarget {
    pub(super) fn new(targets: Vec<Arc<dyn Target>>, has_saved_accounts: bool) -> Self {
        Self {
            targets,
            preferred: AtomicUsize::new(0),
            has_saved_accounts,
        }
    }

    /// Saves the accounts again after a change that takes access away, which a restart would otherwise undo.
    fn then_save<'a, T: Send + 'a>(&'a self, change: TargetFuture<'a, T>) -> TargetFuture<'a, T> {
        async move {
            let output = change.await?;
            if self.has_saved_accounts {
                // The server may be unable to save, since release 0.4 rotated without that. The change has succeeded anyway.
                let _ = self.persist().await;
            }
            Ok(output)
        }
        .boxed()
    }

    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: impl Fn(&'a dyn Target) -> TargetFuture<'a, T> + Send + 'a,
    ) -> TargetFuture<'a, T> {
        async move {
            let (first, started_at) = (self.preferred.load(Ordering::Relaxed), Instant::now());
            let result = operation(self.targets[first].as_ref()).await;
            for index in (first + 1..self.targets.len()).chain(0..first) {
                // A failed login has changed nothing, so any operation can be repeated.
                if !matches!(&result, Err(failure) if may_be_refusal(failure, started_at)) {
                    break;
                }
                match operation(self.targets[index].as_ref()).await {
                    Err(Failure::LoginRefused(_)) => {}
                    Err(Failure::Unreachable(_)) => break,
                    other_result => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return other_result;
                    }
                }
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

    fn server(&self) -> TargetFuture<'_, ServerState> {
        self.run(|target| target.server())
    }

    fn persist(&self) -> TargetFuture<'_, ()> {
        self.run(|target| target.persist())
    }

    fn disable_from_outside<'a>(&'a self, removal: Removal<'a>) -> TargetFuture<'a, Option<RemovalOutcome>> {
        self.run(move |target| target.disable_from_outside(removal))
    }

    fn role_problems(&self) -> TargetFuture<'_, Vec<String>> {
        self.run(|target| target.role_problems())
    }

    fn session_gaps(&self) -> TargetFuture<'_, Vec<SessionGap>> {
        self.run(|target| target.session_gaps())
    }

    fn coverage<'a>(&'a self, name: &'a str) -> TargetFuture<'a, Vec<(String, String)>> {
        self.run(move |target| target.coverage(name))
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
        self.then_save(self.run(move |target| target.undo(removal)))
    }

    fn set_password<'a>(&'a self, change: PasswordChange<'a>) -> TargetFuture<'a, ()> {
        self.then_save(self.run(move |target| target.set_password(change)))
    }

    fn restore_password<'a>(&'a self, change: PasswordChange<'a>) -> TargetFuture<'a, ()> {
        self.then_save(self.run(move |target| target.restore_password(change)))
    }

    fn disable<'a>(&'a self, removal: Removal<'a>) -> TargetFuture<'a, RemovalOutcome> {
        self.then_save(self.run(move |target| target.disable(removal)))
    }

    fn test_login<'a>(&'a self, name: &'a str, password: &'a str) -> BoxFuture<'a, LoginTest> {
        self.targets[self.preferred.load(Ordering::Relaxed)].test_login(name, password)
    }

    fn accounts<'a>(&'a self, prefix: &'a str) -> TargetFuture<'a, AccountListing> {
        self.run(move |target| target.accounts(prefix))
    }
}
