//! The routes of the tasks. `conclave-tasks` has their logic; `steps` sends their requests.

mod discovery;
mod steps;

use super::{
    Methods,
    call::Call,
    errors::{self, NativeError},
    post,
};
use axum::{
    Extension, Router,
    response::{IntoResponse, Response},
};
use conclave_api::{ApiResponse, AppState, middleware::Routes};
use conclave_cluster::model::Action;
use conclave_proto::tasks::undo::PolicyParser;
use conclave_service::operations::ApiKind;
use conclave_tasks::{Api, TaskError};
use conclave_types::plaintext;
use conclave_undo::undo;
use futures::FutureExt;
use hyper::{HeaderMap, StatusCode, Uri};
use serde::{Serialize, de::DeserializeOwned};
use std::sync::Arc;
use steps::{StepSender, TaskNeeds, TaskRuntime};

/// The routes of the tasks. `apis` serves their steps, and must not have these routes.
pub fn task_router(apis: Router, parse_policy: PolicyParser) -> Router<Arc<AppState>> {
    let routes = Routes::new(ApiKind::Conclave, "/conclave/v1/", errors::rejection_response);
    let routes = add_people_routes(add_setup_routes(routes));
    let routes = routes.route(
        "tasks/undo",
        Action::Restore,
        handler(undo, TaskNeeds::AnyCredential),
    );
    Router::from(routes).layer(Extension(Arc::new(TaskRuntime::new(apis, parse_policy))))
}

/// Single sign-on, teams, applications, CAs and databases.
fn add_setup_routes(routes: Routes) -> Routes {
    use conclave_cluster::model::Action::{Configure, Delete, Grant, Info, List, Revoke};
    use conclave_tasks::{apps, database, pki, sso, teams};
    routes
        .route("tasks/sso/setup", Configure, task_with_address(sso::set_up))
        .route("tasks/sso/show", Info, task(sso::show))
        .route("tasks/sso/test", Info, task(sso::test))
        .route("tasks/sso/block-offboarded", Info, task(sso::report_offboarded))
        .route(
            "tasks/sso/offboarded-namesakes",
            Info,
            task(sso::offboarded_namesakes),
        )
        .route("tasks/sso/remove", Delete, task(sso::remove))
        .route("tasks/sso/ldap/setup", Configure, task(sso::ldap::set_up))
        .route("tasks/sso/ldap/show", Info, task(sso::ldap::show))
        .route("tasks/sso/ldap/remove", Delete, task(sso::ldap::remove))
        .route("tasks/teams/list", List, task(teams::list))
        .route("tasks/teams/show", Info, task(teams::show))
        .route("tasks/teams/add", Configure, task(teams::add))
        .route("tasks/teams/change", Configure, task(teams::change))
        .route("tasks/teams/remove", Delete, task(teams::remove))
        .route("tasks/teams/repair", Configure, task(apps::repair))
        .route("tasks/apps/list", List, task(apps::list))
        .route("tasks/apps/show", Info, task_with_address(apps::show))
        .route("tasks/apps/add", Configure, task_with_address(apps::add))
        .route("tasks/apps/change", Configure, task_with_address(apps::change))
        .route("tasks/apps/check", Info, task(apps::check))
        .route("tasks/apps/secret-id", Grant, task(apps::new_secret_id))
        .route("tasks/apps/revoke-tokens", Revoke, task(apps::revoke_tokens))
        .route("tasks/apps/remove", Delete, task(apps::remove))
        .route("tasks/pki/setup", Configure, task_with_address(pki::set_up))
        .route("tasks/pki/renew", Configure, task(pki::renew))
        .route("tasks/pki/request", Configure, task(pki::request_csr))
        .route("tasks/pki/install", Configure, task(pki::install))
        .route("tasks/database/connect", Configure, task(database::connect))
}

/// The handler of a task.
fn task<Q, R, F>(run: fn(Api, Q) -> F) -> Methods
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    F: Future<Output = Result<R, TaskError>> + Send + 'static,
{
    handler(run, TaskNeeds::Token)
}

/// The handler of a task that uses the cluster's public address.
fn task_with_address<Q, R, F>(run: fn(Api, Q) -> F) -> Methods
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    F: Future<Output = Result<R, TaskError>> + Send + 'static,
{
    handler(run, TaskNeeds::TokenAndAddress)
}

fn handler<Q, R, F>(run: fn(Api, Q) -> F, needs: TaskNeeds) -> Methods
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    F: Future<Output = Result<R, TaskError>> + Send + 'static,
{
    post(
        move |Extension(runtime): Extension<Arc<TaskRuntime>>, uri: Uri, headers: HeaderMap, call: Call| {
            async move {
                let sender = StepSender::new(runtime, &call, &uri, &headers, needs)
                    .boxed()
                    .await?;
                let request: Q = call.parse_body()?;
                drop(call);
                let result = run(Api::new(Arc::new(sender)), request).await;
                Ok::<_, NativeError>(respond(result.map(|response| plaintext::json(&response))))
            }
            .boxed()
        },
    )
}

/// People, offboarding and sharing.
fn add_people_routes(routes: Routes) -> Routes {
    use conclave_cluster::model::Action::{Delete, Grant, Info, List, Put, Revoke};
    use conclave_tasks::{people, share};
    routes
        .route("tasks/people/list", List, task(people::list))
        .route("tasks/people/disabled", List, task(people::list_disabled))
        .route("tasks/people/find", List, task(people::find))
        .route("tasks/people/show", Info, task(people::show))
        .route("tasks/people/offboard", Revoke, task(people::offboard))
        .route("tasks/people/link", Put, task(people::link))
        .route("tasks/people/unlink", Put, task(people::unlink))
        .route("tasks/people/enable", Put, task(people::enable))
        .route("tasks/users/add", Put, task(people::add_user))
        .route("tasks/users/password", Put, task(people::set_password))
        .route("tasks/users/remove", Delete, task(people::remove_user))
        .route("tasks/applications/list", List, task(people::list_applications))
        .route("tasks/applications/show", Info, task(people::show_application))
        .route("tasks/share/create", Grant, task_with_address(share::create))
}

fn respond(result: Result<zeroize::Zeroizing<Vec<u8>>, TaskError>) -> Response {
    let response = match result {
        Ok(body) => ApiResponse::json_bytes(StatusCode::OK, body),
        Err(error) => {
            // The status and `Retry-After` are those of any error with this code.
            let plain = NativeError::new(error.code, "").into_api_response();
            let mut response = ApiResponse::json(plain.status(), &error.into_failure());
            for (name, value) in plain.headers() {
                response = response.with_header(name.clone(), value.clone());
            }
            response
        }
    };
    response.into_response()
}
