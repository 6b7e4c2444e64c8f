//! The route table, and the pipeline that authenticates, authorizes, validates and handles each request.
//!
//! Each route declares its handlers, their audit actions, its fields and its help text.

pub use super::fields::{Field, Kind, field};

use super::{
    address::{self, Way},
    authenticate,
    authorize::{self, Asked},
    backend::Backends,
    body::{Body, BodyFormat, BodyLimit, FieldTypes},
    errors::{Refusal, invalid},
    fields::{Fields, Location},
    help::Help,
    openapi, query, wrapping,
};
use axum::{
    Extension, Router,
    extract::Request,
    handler::Handler,
    response::{IntoResponse, Response},
    routing::any,
};
use conclave_api::Edge;
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_vault_policy::Operation;
use futures::future::BoxFuture;
use hyper::{HeaderMap, Method, header::CONTENT_TYPE, http::request::Parts};
use std::sync::Arc;
use tokio::time::Instant;

/// The definition of a route: what can be done at one path.
pub struct At {
    /// The help text, in one sentence.
    pub(super) about: &'static str,
    /// The request fields.
    pub(super) fields: Vec<Field>,
    read: Option<Deed>,
    list: Option<Deed>,
    scan: Option<Deed>,
    write: Option<Deed>,
    patch: Option<Deed>,
    delete: Option<Deed>,
    terms: Terms,
    /// The route affects the whole cluster, so a namespace's administrator must not reach it.
    is_only_in_root: bool,
    /// The body is the caller's own JSON, which may have any number of values.
    has_data_body: bool,
    /// The route has no operations. It exists only to return an error, such as a hint at the correct path.
    pub(super) leads_nowhere: bool,
}

/// How requests to a route are authenticated, authorized and parsed.
#[derive(Clone, Copy)]
pub struct Terms {
    pub callers: Callers,
    /// Every operation requires `sudo`.
    pub wants_sudo: bool,
    /// Only listing requires `sudo`.
    pub listing_wants_sudo: bool,
    /// Any token is allowed, and the handler filters the response by its policies.
    pub is_for_all: bool,
    /// The existence check. A write to something that does not exist needs `create` instead of `update`.
    pub is_there: Option<IsThere>,
    /// The handler proposes no command whose preconditions would catch stale permissions, so authorization
    /// uses a read barrier.
    pub leaves_no_record: bool,
    /// The body is a file, without fields that policies could restrict.
    pub takes_a_file: bool,
    /// Field names are case-insensitive. Vault decodes these bodies into Go structs, and its CLI relies on that.
    pub ignores_field_case: bool,
}

/// Checks whether the object at a request's path exists, after a read barrier.
pub type IsThere = for<'a> fn(&'a Edge, &'a Way, Instant) -> BoxFuture<'a, Result<bool, OperationError>>;

/// A check that runs once a caller without a token has been admitted, when the body may be read. Middleware puts an
/// `Arc<dyn LoginCheck>` into the request's extensions.
pub trait LoginCheck: Send + Sync {
    fn check<'a>(&'a self, parts: &'a mut Parts) -> BoxFuture<'a, Result<(), Refusal>>;
}

/// Which callers a route admits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Callers {
    /// Only callers with a token.
    Holders,
    /// Anyone. A token is ignored, and the caller is identified by IP address.
    Anybody,
    /// A caller with a token is authenticated by it. One with no token, or with a wrapping token, is admitted
    /// anonymously.
    WithOrWithoutToken,
    /// The listed operations are for holders of unseal keys and need no valid token. The others need a token
    /// that allows them.
    ShareHolders(&'static [Operation]),
}

impl Terms {
    const ORDINARY: Self = Self {
        callers: Callers::Holders,
        wants_sudo: false,
        listing_wants_sudo: false,
        is_for_all: false,
        is_there: None,
        leaves_no_record: false,
        takes_a_file: false,
        ignores_field_case: false,
    };
    pub const WANTS_SUDO: Self = Self {
        wants_sudo: true,
        ..Self::ORDINARY
    };
    pub const LISTING_WANTS_SUDO: Self = Self {
        listing_wants_sudo: true,
        ..Self::ORDINARY
    };
    pub const MAKES_SECRETS: Self = Self {
        is_there: Some(authorize::is_secret_there),
        ..Self::ORDINARY
    };
    /// The options for a route whose writes can create or update.
    pub const fn making(is_there: IsThere) -> Self {
        Self {
            is_there: Some(is_there),
            ..Self::ORDINARY
        }
    }
    pub const UNRECORDED: Self = Self {
        leaves_no_record: true,
        ..Self::ORDINARY
    };
    pub const FOR_ALL: Self = Self {
        is_for_all: true,
        ..Self::UNRECORDED
    };
    pub const SHOWN_TO_ALL: Self = Self {
        callers: Callers::WithOrWithoutToken,
        ..Self::FOR_ALL
    };
    pub(super) const UNWRAP: Self = Self {
        callers: Callers::WithOrWithoutToken,
        ..Self::ORDINARY
    };
    pub const TAKES_A_FILE: Self = Self {
        takes_a_file: true,
        ..Self::ORDINARY
    };
    pub const LOGIN: Self = Self {
        callers: Callers::Anybody,
        ..Self::ORDINARY
    };

    /// Whether an operation on this route requires `sudo`.
    pub(super) fn want_sudo_to(&self, operation: Operation) -> bool {
        let is_list = matches!(operation, Operation::List | Operation::Scan);
        self.wants_sudo || (self.listing_wants_sudo && is_list)
    }
}

/// Builds the router for the routes of all backends, with a fallback for unknown paths.
pub fn table(backends: Backends, edge: Arc<Edge>) -> Router {
    let paths = backends.routes();
    let help = Arc::new(Help::of(&paths));
    let routed = |route, at: At| {
        let in_body = at.fields.iter().filter(|field| field.location == Location::Body);
        let declared = in_body.map(|field| (field.name, field.kind)).collect();
        Routed(Arc::new(Route {
            route,
            at,
            declared,
            help: help.clone(),
        }))
    };
    let add = |router: Router<_>, (route, at)| {
        let routed = any(routed(Some(route), at));
        let routed = match route {
            openapi::ROUTE => routed.layer(Extension(help.clone())),
            _ => routed,
        };
        router.route(route, routed)
    };
    let nowhere = At::anything("Nothing.", Action::Info, address::nowhere).on(Terms::UNRECORDED);
    let router = paths.into_iter().fold(Router::new(), add);
    router.fallback(routed(None, nowhere)).with_state(edge)
}

/// A route as it is installed in the router.
struct Route {
    /// The path pattern. `None` for the fallback.
    route: Option<&'static str>,
    at: At,
    /// The body fields of `at`, shared with each request.
    declared: FieldTypes,
    help: Arc<Help>,
}

/// The handler for one operation of a route, with its audit action.
#[derive(Clone)]
struct Deed {
    action: Action,
    handler: Arc<dyn Fn(Request, Arc<Edge>) -> BoxFuture<'static, Response> + Send + Sync>,
}

impl Deed {
    fn new<H, T>(action: Action, handler: H) -> Self
    where
        H: Handler<T, Arc<Edge>>,
        T: 'static,
    {
        let handler = move |request, edge| -> BoxFuture<'static, Response> {
            Box::pin(handler.clone().call(request, edge))
        };
        Self {
            action,
            handler: Arc::new(handler),
        }
    }
}

/// Defines the builder methods that set each operation's handler.
macro_rules! deeds {
    ($($(#[$documentation:meta])* $name:ident;)*) => {$(
        $(#[$documentation])*
        pub fn $name<H, T>(self, action: Action, handler: H) -> Self
        where
            H: Handler<T, Arc<Edge>>,
            T: 'static,
        {
            Self { $name: Some(Deed::new(action, handler)), ..self }
        }
    )*};
}

impl At {
    deeds! {
        /// `GET`.
        read;
        /// `LIST`, and `GET` with `list=true`.
        list;
        /// `SCAN`, and `GET` with `scan=true`.
        scan;
        /// `POST` and `PUT`, which are equivalent.
        write;
        /// `PATCH`.
        patch;
        /// `DELETE`.
        delete;
    }

    /// A route without handlers. `about` is its help text, in one sentence.
    pub fn new(about: &'static str) -> Self {
        Self {
            about,
            fields: Vec::new(),
            read: None,
            list: None,
            scan: None,
            write: None,
            patch: None,
            delete: None,
            terms: Terms::ORDINARY,
            is_only_in_root: false,
            has_data_body: false,
            leads_nowhere: false,
        }
    }

    /// A route that only returns an error: `handler` responds to every operation.
    pub fn anything<H, T>(about: &'static str, action: Action, handler: H) -> Self
    where
        H: Handler<T, Arc<Edge>>,
        T: 'static,
    {
        let deed = Some(Deed::new(action, handler));
        Self {
            read: deed.clone(),
            list: deed.clone(),
            scan: deed.clone(),
            write: deed.clone(),
            patch: deed.clone(),
            delete: deed,
            leads_nowhere: true,
            ..Self::new(about)
        }
    }

    /// Declares the request fields.
    pub fn fields(self, fields: &[Field]) -> Self {
        let fields = fields.to_vec();
        Self { fields, ..self }
    }

    /// Sets the route's options.
    pub fn on(self, terms: Terms) -> Self {
        Self { terms, ..self }
    }

    /// Restricts the route to the root namespace.
    pub fn only_in_root(self) -> Self {
        Self {
            is_only_in_root: true,
            ..self
        }
    }

    /// Marks the body as the caller's own JSON. Only its size is limited, not its number of values.
    pub fn with_data_body(self) -> Self {
        Self {
            has_data_body: true,
            ..self
        }
    }

    /// The operations that have a handler.
    pub(super) fn operations(&self) -> impl Iterator<Item = Operation> {
        const ALL: [Operation; 6] = [
            Operation::Read,
            Operation::List,
            Operation::Scan,
            Operation::Update,
            Operation::Patch,
            Operation::Delete,
        ];
        ALL.into_iter()
            .filter(|operation| self.deed(*operation).is_some())
    }

    /// Whether the route admits callers without a token.
    pub(super) fn is_for_anybody(&self) -> bool {
        self.terms.callers != Callers::Holders
    }

    pub(super) fn wants_sudo(&self) -> bool {
        self.terms.wants_sudo
    }

    fn deed(&self, operation: Operation) -> Option<&Deed> {
        match operation {
            Operation::Read => self.read.as_ref(),
            Operation::List => self.list.as_ref(),
            Operation::Scan => self.scan.as_ref(),
            Operation::Create | Operation::Update => self.write.as_ref(),
            Operation::Patch => self.patch.as_ref(),
            Operation::Delete => self.delete.as_ref(),
            Operation::Help => None,
        }
    }
}

impl Route {
    async fn answer(&self, request: Request, edge: Arc<Edge>) -> Result<Response, Refusal> {
        let at = &self.at;
        let (mut parts, body) = request.into_parts();
        if at.is_only_in_root && !Way::of(&parts.extensions).namespace.is_root() {
            return Err(invalid("operation only available in root namespace"));
        }
        let operation = operation(&parts)?;
        let is_write = matches!(operation, Operation::Update | Operation::Patch);
        // A handler that ignores the slash would write to a path that a policy denies.
        if is_write && Way::of(&parts.extensions).path.ends_with('/') {
            return Err(Refusal::WriteToFolder);
        }
        if operation == Operation::Patch {
            check_patch(&parts.headers)?;
        }
        let deed = at.deed(operation);
        let asked = Asked {
            operation,
            action: deed.map_or(Action::Info, |deed| deed.action),
            terms: at.terms,
        };
        let is_for_anybody = match at.terms.callers {
            Callers::Holders | Callers::ShareHolders(_) => false,
            Callers::Anybody => true,
            Callers::WithOrWithoutToken => {
                authenticate::token(&parts.headers).is_none_or(wrapping::is_wrapping_token)
            }
        };
        let format = self.body_format(&parts, operation, is_for_anybody);
        parts.extensions.insert(format);
        match at.terms.callers {
            _ if is_for_anybody => {
                authenticate::let_anybody_in(&edge, &mut parts, asked).await?;
                if let Some(check) = parts.extensions.remove::<Arc<dyn LoginCheck>>() {
                    check.check(&mut parts).await?;
                }
            }
            Callers::ShareHolders(theirs) if theirs.contains(&operation) => {
                authenticate::let_share_holder_in(&edge, &mut parts, asked).await?;
            }
            Callers::ShareHolders(_) => {
                let let_in = authenticate::let_in(&edge, &mut parts, asked).await;
                let_in.map_err(Refusal::where_tokens_are_lost)?;
            }
            _ => authenticate::let_in(&edge, &mut parts, asked).await?,
        }
        if operation == Operation::Help {
            let way = Way::of(&parts.extensions);
            return Ok(self.help.answer(self.route, way)?.into_response());
        }
        // This comes after authorization, so that a denied caller does not learn which methods the path
        // supports.
        let deed = deed.ok_or(Refusal::UnsupportedOperation)?;
        Fields::check_query(parts.uri.query(), &at.fields)?;
        if is_write && at.fields.iter().any(|field| field.location == Location::Body) {
            let body = Body::read_early(&edge, &mut parts.extensions).await?;
            Fields::read(&body)?.check(&at.fields)?;
        }
        let wrap = wrapping::Wrap::wanted(&parts, asked.action)?;
        if let Some(wrap) = &wrap {
            wrap.check_quota(&edge).await?;
        }
        let response = (deed.handler)(Request::from_parts(parts, body), edge.clone()).await;
        Ok(match wrap {
            Some(wrap) => wrap.answer(&edge, response).await,
            None => response,
        })
    }

    fn body_format(&self, parts: &Parts, operation: Operation, is_for_anybody: bool) -> BodyFormat {
        let terms = self.at.terms;
        let is_for_key_holders =
            matches!(terms.callers, Callers::ShareHolders(theirs) if theirs.contains(&operation));
        let limit = if is_for_anybody || is_for_key_holders {
            BodyLimit::Unauthenticated
        } else if self.at.has_data_body {
            BodyLimit::Data
        } else {
            BodyLimit::Parameters
        };
        let mut format = BodyFormat::new(parts, limit);
        format.ignores_case = terms.ignores_field_case;
        format.declared = Some(self.declared.clone());
        format
    }
}

/// The Vault operation for a request's method and query.
pub fn operation(parts: &Parts) -> Result<Operation, Refusal> {
    match parts.method {
        // `HEAD` is not supported: it would be audited as a secret read although no value is returned.
        Method::GET => query::asked(parts.uri.query()),
        Method::POST | Method::PUT => Ok(Operation::Update),
        Method::PATCH => Ok(Operation::Patch),
        Method::DELETE => Ok(Operation::Delete),
        _ => Err(Refusal::UnsupportedOperation),
    }
}

/// Requires the merge patch `Content-Type` for a `PATCH`.
fn check_patch(headers: &HeaderMap) -> Result<(), Refusal> {
    let said = headers.get(CONTENT_TYPE).ok_or(Refusal::Untyped)?.to_str().ok();
    let media_type = said.and_then(|said| said.split(';').next()).unwrap_or_default();
    if media_type
        .trim()
        .eq_ignore_ascii_case("application/merge-patch+json")
    {
        Ok(())
    } else {
        Err(Refusal::NoPatch)
    }
}

/// The axum handler for a route.
#[derive(Clone)]
struct Routed(Arc<Route>);

impl Handler<(), Arc<Edge>> for Routed {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, edge: Arc<Edge>) -> Self::Future {
        Box::pin(async move {
            let answer = self.0.answer(request, edge).await;
            answer.unwrap_or_else(IntoResponse::into_response)
        })
    }
}
