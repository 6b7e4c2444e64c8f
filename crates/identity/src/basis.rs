//! By what a call was judged, in dialects whose rights lie in the cluster.
//!
//! Such rights may be changed at another node while a call is on its way. So each command of the call says on what it was
//! judged; where that changed meanwhile the machine refuses, and the call is judged again. What was acknowledged of a
//! change of rights therefore holds for every later call, whichever node judged it.

use conclave_cluster::{command::Precondition, model::LeaseId, node::ProposeError};
use conclave_seal::SealedReason;
use conclave_types::grants::Grants;
use futures::future::BoxFuture;
use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;

/// By what a call was judged beside its grants. Empty where these say all, as a certificate's do.
#[derive(Clone, Default)]
pub struct Basis(Option<Arc<Judged>>);

/// Judges one call: who asks, for what.
pub trait Judge: Send + Sync {
    /// Judges it by all that was committed before this was asked.
    fn judge(&self, by: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>>;

    /// The call has spent its use of what the caller presented: for the rest of the call that need not live any more.
    fn note_use_spent(&self) {}

    /// What the caller is granted, where that is no longer `before`, with which the call began. Whoever goes on with other
    /// rights than the judge found has these for good.
    fn changed_grants(&self, _before: &Arc<Grants>) -> Option<Arc<Grants>> {
        None
    }
}

/// What a judgement says that it was made by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum By {
    /// Everything that decides rights in these namespaces: one condition for each.
    Namespaces,
    /// The very records that it looked at. Where others are changed all the time, it still holds.
    Records,
}

/// What a call was judged to be.
pub struct Judgement {
    /// Whether it may go on.
    pub is_allowed: bool,
    /// By what: that still has to hold when it is done.
    pub by: Vec<Precondition>,
}

/// Why a call could not be judged.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unjudged {
    /// What it is judged by cannot be opened.
    #[error(transparent)]
    Sealed(#[from] SealedReason),
    /// No majority says what there is now.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// It is another now: whoever asks again is judged by that.
    #[error("what the call is judged by was changed; try again")]
    Changed,
    /// Local damage, or bytes that our keys do not open.
    #[error("{0}")]
    Damaged(String),
}

struct Judged {
    judge: Arc<dyn Judge>,
    by: Mutex<Arc<[Precondition]>>,
    /// Where uses are counted of what the caller presented: the call spends one, whatever it does.
    to_spend: Mutex<Option<LeaseId>>,
    /// What the configuration grants now, where the connection does not say who calls.
    grants_now: Option<GrantsNow>,
}

type GrantsNow = Arc<dyn Fn() -> Arc<Grants> + Send + Sync>;

impl Basis {
    /// That of a call that this judge allowed.
    pub fn new(judge: Arc<dyn Judge>, by: Vec<Precondition>) -> Self {
        Self(Some(Arc::new(Judged {
            judge,
            by: Mutex::new(each_once(by)),
            to_spend: Mutex::default(),
            grants_now: None,
        })))
    }

    /// The same of somebody who is known by what he presented: for what goes on after the call, this says what he may do by then.
    pub fn granting(self, grants_now: impl Fn() -> Arc<Grants> + Send + Sync + 'static) -> Self {
        Self(self.0.map(|judged| {
            Arc::new(Judged {
                judge: judged.judge.clone(),
                by: Mutex::new(lock(&judged.by).clone()),
                to_spend: Mutex::new(*lock(&judged.to_spend)),
                grants_now: Some(Arc::new(grants_now)),
            })
        }))
    }

    /// What the caller may do by now, if his connection does not say it. He is known no more where the call is no longer
    /// allowed.
    pub fn grants_now(&self) -> Option<Arc<Grants>> {
        let grants_now = self.0.as_ref()?.grants_now.as_ref()?;
        Some(grants_now())
    }

    /// That of a call which this judge has to allow as well.
    pub fn and(self, judge: Arc<dyn Judge>, by: Vec<Precondition>) -> Self {
        let Some(first) = self.0 else {
            return Self::new(judge, by);
        };
        let to_spend = *lock(&first.to_spend);
        let by = [&lock(&first.by)[..], &by].concat();
        let both = Both {
            first: first.judge.clone(),
            second: judge,
        };
        Self(Some(Arc::new(Judged {
            judge: Arc::new(both),
            by: Mutex::new(each_once(by)),
            to_spend: Mutex::new(to_spend),
            grants_now: first.grants_now.clone(),
        })))
    }

    /// The same, of a call that spends a use of what its caller presented.
    pub fn spending(self, lease: LeaseId) -> Self {
        if let Some(judged) = &self.0 {
            *lock(&judged.to_spend) = Some(lease);
        }
        self
    }

    /// Of what the call's next command spends a use.
    pub fn to_spend(&self) -> Option<LeaseId> {
        self.0.as_ref().and_then(|judged| *lock(&judged.to_spend))
    }

    /// That was done. It may have been the last one.
    pub fn note_use_spent(&self) {
        let Some(judged) = &self.0 else { return };
        if let Some(lease) = lock(&judged.to_spend).take() {
            judged.judge.note_use_spent();
            let mut by = lock(&judged.by);
            let others = by.iter().copied();
            *by = others
                .filter(|by| *by != Precondition::Living { lease })
                .collect();
        }
    }

    /// What the caller is granted since the call was judged again, where that is something else than `before`.
    pub fn changed_grants(&self, before: &Arc<Grants>) -> Option<Arc<Grants>> {
        self.0.as_ref()?.judge.changed_grants(before)
    }

    /// Whether nothing else has to hold than what the caller's grants say.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// What has to hold as it did when the call was last judged.
    pub fn by(&self) -> Arc<[Precondition]> {
        match &self.0 {
            Some(judged) => lock(&judged.by).clone(),
            None => Arc::default(),
        }
    }

    /// Judges the call again. True: it is still allowed.
    pub async fn judge_again(&self, by: By, deadline: Instant) -> Result<bool, Unjudged> {
        let Some(judged) = &self.0 else {
            return Ok(true);
        };
        let Judgement { is_allowed, by } = judged.judge.judge(by, deadline).await?;
        *lock(&judged.by) = each_once(by);
        Ok(is_allowed)
    }
}

/// Judges what two have to allow.
struct Both {
    first: Arc<dyn Judge>,
    second: Arc<dyn Judge>,
}

impl Judge for Both {
    fn judge(&self, by: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            let mut judgement = self.first.judge(by, deadline).await?;
            if judgement.is_allowed {
                let second = self.second.judge(by, deadline).await?;
                judgement.is_allowed = second.is_allowed;
                judgement.by.extend(second.by);
            }
            Ok(judgement)
        })
    }

    fn note_use_spent(&self) {
        self.first.note_use_spent();
        self.second.note_use_spent();
    }

    fn changed_grants(&self, before: &Arc<Grants>) -> Option<Arc<Grants>> {
        let first = self.first.changed_grants(before);
        first.or_else(|| self.second.changed_grants(before))
    }
}

/// Where a request leads and what its caller may do there is mostly judged by the same: every node looks at that once.
fn each_once(by: Vec<Precondition>) -> Arc<[Precondition]> {
    let mut each = Vec::with_capacity(by.len());
    for condition in by {
        if !each.contains(&condition) {
            each.push(condition);
        }
    }
    each.into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl From<io::Error> for Unjudged {
    fn from(error: io::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allows or not, as long as one lease lives.
    struct Says(bool, u8);

    impl Judge for Says {
        fn judge(&self, _: By, _: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
            Box::pin(async {
                Ok(Judgement {
                    is_allowed: self.0,
                    by: vec![living(self.1)],
                })
            })
        }
    }

    fn living(lease: u8) -> Precondition {
        Precondition::Living {
            lease: LeaseId([lease; 16]),
        }
    }

    #[tokio::test]
    async fn what_two_judge_both_have_to_allow() {
        for (first, second) in [(true, true), (true, false), (false, true)] {
            let basis = Basis::new(Arc::new(Says(first, 1)), vec![living(1)]);
            let basis = basis.and(Arc::new(Says(second, 2)), vec![living(2), living(1)]);
            assert_eq!(*basis.by(), [living(1), living(2)]);
            let allowed = basis.judge_again(By::Records, Instant::now()).await;
            assert_eq!(allowed.unwrap(), first && second);
        }
        let alone = Basis::default().and(Arc::new(Says(true, 1)), vec![living(1)]);
        assert_eq!(*alone.by(), [living(1)]);
    }
}
