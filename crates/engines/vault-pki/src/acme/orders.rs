//! Creates, reads, lists and changes orders.

use super::{
    request::Request,
    response::{AcmeError, located, with_link},
    stored::{StoredOrder, new_id},
};
use crate::{authority::Usage, scope::Scope, signing::check_chain};
use conclave_acme::{
    Identifier, ORDER_LIFETIME_MS, Order, Problem, ProblemType, RateLimit, SharedLimit, Status,
    messages::NewOrder,
};
use conclave_api::{ApiResponse, AppState};
use conclave_certificates::{Batch, CertificateStore, Item, ItemKey, Snapshot};
use conclave_service::operations::{Caller, OperationError};
use futures::{FutureExt, future::BoxFuture};
use hyper::StatusCode;
use serde_json::json;
use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Mutex, time::Instant};

const PAGE_ORDERS: usize = 100;
/// When a client should ask again about work in progress.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Lets this node change an order one request at a time. A client may answer all its challenges concurrently, and they would
/// otherwise keep conflicting.
#[derive(Default)]
struct OrderLocks {
    hasher: RandomState,
    locks: [Mutex<()>; 32],
}

/// Changes one order. It can outlive the request.
pub(super) struct OrderWriter {
    app: Arc<AppState>,
    store: CertificateStore,
    locks: Arc<OrderLocks>,
    caller: Caller,
    account_id: String,
    order_id: String,
}

/// Changes the order in a snapshot, and returns the batch to store it with. `None` stores nothing. It may run more than once.
type OrderChange<'a> = dyn Fn(&mut Order, &Snapshot) -> Result<Option<Batch>, AcmeError> + Send + Sync + 'a;

impl OrderWriter {
    pub(super) fn new(request: &Request<'_>, order_id: &str) -> Result<Self, Problem> {
        let call = request.directory.call;
        Ok(Self {
            app: call.app.clone(),
            store: request.directory.store.clone(),
            locks: call.mount_state(),
            caller: request.caller()?,
            account_id: request.account()?.name.clone(),
            order_id: order_id.to_owned(),
        })
    }

    /// Returns the order after the change.
    pub(super) fn change<'a>(
        &'a self,
        change: &'a OrderChange<'a>,
    ) -> BoxFuture<'a, Result<Order, AcmeError>> {
        async move {
            let OrderLocks { hasher, locks } = &*self.locks;
            let _guard = locks[hasher.hash_one(&self.order_id) as usize % locks.len()]
                .lock()
                .await;
            let deadline = self.app.deadline();
            loop {
                let snapshot = self.store.snapshot().await?;
                let item = find_item(&snapshot, &self.account_id, &self.order_id)?;
                let mut order = StoredOrder(item.content.0.clone());
                let Some(mut batch) = change(&mut order.0, &snapshot)? else {
                    return Ok(order.0);
                };
                batch.replace(&item, &order);
                match self.store.commit(&self.caller, batch).await {
                    Ok(()) => return Ok(order.0),
                    Err(OperationError::Changing) if Instant::now() < deadline => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        .boxed()
    }
}

pub(super) async fn create(request: &Request<'_>) -> Result<ApiResponse, AcmeError> {
    let (directory, account) = (request.directory, request.account()?);
    let message = NewOrder::parse(&request.payload)?;
    let role = &directory.role.role;
    for identifier in &message.identifiers {
        let is_allowed = match identifier {
            Identifier::Dns(name) => role.allows_dns_name(name),
            Identifier::Ip(_) => role.allows_ip_addresses(),
        };
        if !is_allowed {
            let detail = format!("the directory's role does not allow {identifier}");
            return Err(ProblemType::RejectedIdentifier.with(detail).into());
        }
    }
    directory.issuer.check_usage(Usage::Issuing)?;
    check_chain(Scope::of(directory.call), &directory.issuer).await?;
    directory.limit(RateLimit::Orders)?;
    let limit = SharedLimit {
        key: "orders_per_mount",
        total: directory.call.app.acme.orders_per_mount,
        is_bound: account.content.binding.is_some(),
    };
    directory.check_capacity::<StoredOrder>(limit).await?;
    let (id, order) = (
        new_id(),
        StoredOrder(Order::new(message, request.snapshot.now_ms())),
    );
    let mut batch = request.batch();
    batch.create(order_key(&account.name, &id), &order, Some(ORDER_LIFETIME_MS));
    directory.store.commit(&request.caller()?, batch).await?;
    Ok(render(request, &id, &order.0).with_status(StatusCode::CREATED))
}

pub(super) fn read(request: &Request<'_>, id: &str) -> Result<ApiResponse, AcmeError> {
    request.require_no_payload()?;
    Ok(render(request, id, &find(request, id)?))
}

pub(super) async fn list(request: &Request<'_>, cursor: Option<&str>) -> Result<ApiResponse, AcmeError> {
    request.require_no_payload()?;
    let (directory, account_id) = (request.directory, request.account()?.name.as_str());
    let after = cursor.map(|order_id| order_key(account_id, order_id));
    let (items, has_more) = directory
        .store
        .items::<StoredOrder>(Some(account_id), after, PAGE_ORDERS)
        .await?;
    let now_ms = request.snapshot.now_ms();
    let listed_items = items
        .iter()
        .filter(|item| item.content.0.status(now_ms) != Status::Invalid);
    let urls: Vec<String> = listed_items
        .map(|item| directory.order_urls(&item.name).order())
        .collect();
    let response = ApiResponse::json(StatusCode::OK, &json!({ "orders": urls }));
    Ok(match items.last().filter(|_| has_more) {
        Some(last) => with_link(response, &directory.url(&format!("orders/{}", last.name)), "next"),
        None => response,
    })
}

/// An order of the request's account.
pub(super) fn find(request: &Request<'_>, id: &str) -> Result<Order, AcmeError> {
    Ok(find_item(&request.snapshot, &request.account()?.name, id)?
        .content
        .0)
}

pub(super) fn render(request: &Request<'_>, id: &str, order: &Order) -> ApiResponse {
    let (urls, now_ms) = (request.directory.order_urls(id), request.snapshot.now_ms());
    let response = located(StatusCode::OK, &order.to_json(urls, now_ms), &urls.order());
    match order.status(now_ms) {
        Status::Processing => response.retry_after(POLL_INTERVAL),
        _ => response,
    }
}

fn find_item(snapshot: &Snapshot, account_id: &str, id: &str) -> Result<Item<StoredOrder>, AcmeError> {
    let item = snapshot.item(order_key(account_id, id))?;
    Ok(item.ok_or_else(|| Problem::not_found("the account has no such order, or it has expired"))?)
}

fn order_key<'a>(group: &'a str, name: &'a str) -> ItemKey<'a> {
    ItemKey { group, name }
}
