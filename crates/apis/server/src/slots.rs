//! The limit on concurrent requests. A request takes a slot after its caller is authenticated and within its
//! own limits, and before its body is read. It holds the slot until the response is sent, so a slow client
//! uses up only its own share.
//!
//! Logins have a separate pool, and so do callers without any grant, which may be anyone with a certificate.
//! Neither can take slots from callers with grants.

use super::{
    body_pacer::BodyPacer,
    response_budget::{Reservation, ResponseBudget, ResponseBudgetError},
};
use conclave_config::LimitsSection;
use conclave_service::operations::{Caller, Permit};
use conclave_types::grants::PrincipalKind;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// One node's pools of concurrency slots.
pub struct Slots {
    with_grants: Arc<Semaphore>,
    without_grants: Arc<Semaphore>,
    logins: Arc<Semaphore>,
    login_bodies: Arc<BodyPacer>,
    response_budget: Arc<ResponseBudget>,
}

/// One request's slot, released on drop.
pub struct Slot {
    _node: OwnedSemaphorePermit,
    permit: Permit,
    /// `None` if the caller is authenticated.
    body_pacer: Option<Arc<BodyPacer>>,
    response_budget: Arc<ResponseBudget>,
    /// The budget reservation of the response, if it is large.
    reservation: Option<Arc<Reservation>>,
}

impl Slots {
    /// Creates `requests_in_flight` slots for callers with grants, a quarter as many for logins, and a
    /// sixteenth for other callers. One address may have an eighth in flight, so it cannot take all login
    /// slots.
    pub fn new(limits: &LimitsSection) -> Self {
        Self {
            with_grants: Arc::new(Semaphore::new(limits.requests_in_flight)),
            without_grants: Arc::new(Semaphore::new((limits.requests_in_flight / 16).max(1))),
            logins: Arc::new(Semaphore::new((limits.requests_in_flight / 4).max(1))),
            login_bodies: Arc::new(BodyPacer::new(Instant::now())),
            response_budget: ResponseBudget::new(limits.body_bytes, limits.large_answer_bytes),
        }
    }

    /// Takes a slot for a request that is within its caller's limits. `None` if the pool is exhausted.
    pub fn take(&self, caller: &Caller, permit: Permit) -> Option<Slot> {
        let is_unauthenticated = caller.principal.kind() == PrincipalKind::Address;
        let slots = if is_unauthenticated {
            &self.logins
        } else if caller.grants.is_empty() {
            &self.without_grants
        } else {
            &self.with_grants
        };
        let node = slots.clone().try_acquire_owned().ok()?;
        Some(Slot {
            _node: node,
            permit,
            body_pacer: is_unauthenticated.then(|| self.login_bodies.clone()),
            response_budget: self.response_budget.clone(),
            reservation: None,
        })
    }
}

impl Slot {
    /// Counts the request's body, and returns how long the request must wait before the body is parsed.
    pub(super) fn charge_body(&self, body_bytes: usize) -> Duration {
        match &self.body_pacer {
            Some(pacer) => pacer.charge(body_bytes, Instant::now()),
            None => Duration::ZERO,
        }
    }

    /// Reserves memory budget for the response until it is sent.
    pub(super) fn reserve_response_bytes(&mut self, answer_bytes: usize) -> Result<(), ResponseBudgetError> {
        self.reservation = self
            .response_budget
            .reserve(self.permit.principal(), answer_bytes)?
            .map(Arc::new);
        Ok(())
    }

    /// The same for a response that shares the buffer at `address` with others.
    pub(super) fn reserve_shared_bytes(
        &mut self,
        address: usize,
        bytes: usize,
    ) -> Result<(), ResponseBudgetError> {
        self.reservation = self
            .response_budget
            .reserve_shared(self.permit.principal(), address, bytes)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        activity::{Activity, TrackedBody},
        request_context::tests::context_with_body,
    };
    use axum::body::Body;
    use conclave_service::operations::{Admission, ApiKind, OperationLimits};
    use conclave_types::grants::{Grants, Principal, WrittenGrant};
    use http_body_util::BodyExt;

    fn caller(principal: &str, has_grants: bool) -> Caller {
        let grant: WrittenGrant = serde_json::from_str(r#"{"action": ["audit"]}"#).unwrap();
        let written = if has_grants { vec![grant] } else { Vec::new() };
        Caller {
            principal: principal.parse().unwrap(),
            account: None,
            device: None,
            grants: Arc::new(Grants::from_written(&written).unwrap()),
            basis: Default::default(),
            decision: None,
            asked: None,
            identity: None,
            remote: "127.0.0.1:1".parse().unwrap(),
            api: ApiKind::Setec,
            request_id: "test".into(),
            change: None,
        }
    }

    /// Returns a function that takes slots as admission does.
    fn take(limits: &LimitsSection) -> impl Fn(&Caller) -> Option<Slot> + use<> {
        let admission = Admission::new(&OperationLimits {
            in_flight_per_principal: limits.requests_in_flight_per_principal,
            ..OperationLimits::default()
        });
        let slots = Slots::new(limits);
        move |caller| {
            let permit = admission.admit(caller.account(), Instant::now()).ok()?;
            slots.take(caller, permit)
        }
    }

    fn limits(requests_in_flight: usize) -> LimitsSection {
        LimitsSection {
            requests_in_flight,
            ..LimitsSection::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_large_bodies_of_unauthenticated_callers_are_delayed_and_none_is_rejected() {
        for (principal, body_bytes, is_delayed) in [
            ("cn:known", 50_000, false),
            ("address:127.0.0.1", 2_000, false),
            ("address:127.0.0.1", 50_000, true),
        ] {
            let (take, began) = (take(&LimitsSection::default()), Instant::now());
            let mut caller = caller("cn:known", true);
            if let Some(address) = principal.strip_prefix("address:") {
                caller.principal = Principal::new(PrincipalKind::Address, address).unwrap();
            }
            for _ in 0..100 {
                let arrival = context_with_body(Body::from(vec![b' '; body_bytes]));
                arrival.hold_slot(take(&caller).unwrap());
                assert_eq!(arrival.read_body(body_bytes, 1).await.unwrap().len(), body_bytes);
            }
            // The clock is paused, so only a sleep advances it.
            assert_eq!(Instant::now() > began, is_delayed, "{principal}, {body_bytes}");
        }
    }

    #[test]
    fn callers_without_grants_take_no_slot_from_those_with() {
        let take = take(&limits(3));
        let (stranger, known) = (caller("cn:stranger", false), caller("cn:known", true));
        let slot = take(&stranger);
        assert!(slot.is_some() && take(&stranger).is_none());
        let slots: Vec<_> = (0..4).map(|_| take(&known)).collect();
        assert_eq!(slots.iter().flatten().count(), 3);
        drop((slot, slots));
        assert!(take(&stranger).is_some() && take(&known).is_some());
    }

    #[test]
    fn logins_have_their_own_slots_and_one_address_cannot_take_all() {
        let take = take(&LimitsSection::default());
        let storm = caller("address:192.0.2.1", true);
        let taken_slots: Vec<_> = std::iter::from_fn(|| take(&storm)).collect();
        assert!(!taken_slots.is_empty());
        assert!(take(&caller("address:192.0.2.2", true)).is_some());
        let many = (2..9).map(|number| caller(&format!("address:192.0.2.{number}"), true));
        let all: Vec<Vec<_>> = many
            .map(|storm| std::iter::from_fn(|| take(&storm)).collect())
            .collect();
        assert!(all.iter().any(Vec::is_empty));
        assert!(take(&caller("cn:known", true)).is_some());
    }

    #[test]
    fn a_few_principals_cannot_take_every_slot() {
        let take = take(&LimitsSection::default());
        let mut taken_slots = Vec::new();
        for number in 0..7 {
            let greedy = caller(&format!("cn:greedy-{number}"), true);
            taken_slots.extend(std::iter::from_fn(|| take(&greedy)));
        }
        assert!(take(&caller("cn:modest", true)).is_some());
    }

    #[tokio::test]
    async fn a_response_holds_its_slot_and_reservation_until_its_bytes_are_dropped() {
        let take = take(&LimitsSection {
            body_bytes: 4,
            large_answer_bytes: 10,
            ..limits(2)
        });
        let known = caller("cn:known", true);
        let (mut slot, mut other) = (take(&known).unwrap(), take(&known).unwrap());
        assert_eq!(slot.reserve_response_bytes(8), Ok(()));
        let arrival = context_with_body(Body::empty());
        arrival.hold_slot(slot);
        let mut body = TrackedBody::new(Activity::new().begin(), arrival, Body::from("a value"));
        let sent = body.frame().await.unwrap().unwrap().into_data().unwrap();
        drop(body);
        let rest = sent.slice(2..);
        drop(sent);
        assert!(take(&known).is_none());
        assert_eq!(other.reserve_response_bytes(8), Err(ResponseBudgetError::Now));
        assert_eq!(
            other.reserve_response_bytes(4),
            Ok(()),
            "a small response needs no reservation"
        );
        drop(rest);
        assert_eq!(other.reserve_response_bytes(8), Ok(()));
        assert!(take(&known).is_some());
    }
}
