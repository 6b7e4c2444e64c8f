//! `http-01`: fetches the key authorization from `/.well-known/acme-challenge/`.

use super::{Validation, connection_problem, tls};
use crate::{Identifier, Problem, ProblemType};
use bytes::Bytes;
use conclave_config::AcmeSection;
use conclave_connector::Connector;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{
    Request, StatusCode,
    client::conn::http1,
    header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use reqwest::Url;
use std::{net::IpAddr, pin::pin};
use tokio::io::{AsyncRead, AsyncWrite};

const REDIRECTS_MAX: usize = 10;
const HEADERS_LIMIT_BYTES: usize = 32 << 10;
/// A key authorization has 87 bytes, and whitespace may follow it.
const BODY_LIMIT_BYTES: usize = 1 << 10;

enum Reply {
    Body(Bytes),
    Redirect(String),
}

pub(super) async fn validate(
    validation: &Validation,
    connector: &Connector,
    ports: &AcmeSection,
) -> Result<(), Problem> {
    let host = match &validation.identifier {
        Identifier::Ip(IpAddr::V6(address)) => format!("[{address}]"),
        identifier => identifier.to_string(),
    };
    let url = format!(
        "http://{host}:{}/.well-known/acme-challenge/{}",
        ports.http_port, validation.token
    );
    let mut url = Url::parse(&url)
        .map_err(|_| ProblemType::RejectedIdentifier.with("the name is not valid in a URL"))?;
    let mut target = format!("port {}", ports.http_port);
    for _ in 0..=REDIRECTS_MAX {
        let (host, port) = (
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or_default(),
        );
        let stream = connector.connect(host, port).await;
        let stream = stream.map_err(|error| connection_problem(&target, &error))?;
        let reply = match url.scheme() {
            "https" => fetch(tls::handshake(stream, host, b"http/1.1").await?, &url).await?,
            _ => fetch(stream, &url).await?,
        };
        match reply {
            Reply::Body(body) if body.trim_ascii_end() == validation.key_authorization().as_bytes() => {
                return Ok(());
            }
            Reply::Body(_) => return Err(wrong_body()),
            Reply::Redirect(location) => url = redirect_target(&url, &location, ports)?,
        }
        target = "the target of a redirect".to_owned();
    }
    Err(ProblemType::Connection.with(format!("there are more than {REDIRECTS_MAX} redirects")))
}

/// Only the validation ports are allowed, so that a redirect cannot reach other services. They stand in for the default ports.
fn redirect_target(url: &Url, location: &str, ports: &AcmeSection) -> Result<Url, Problem> {
    let target = url.join(location).ok().and_then(|mut target| {
        let port = match target.scheme() {
            "http" => ports.http_port,
            "https" => ports.tls_port,
            _ => return None,
        };
        let has_credentials = !target.username().is_empty() || target.password().is_some();
        let is_allowed = !has_credentials && target.port().is_none_or(|named_port| named_port == port);
        (is_allowed && target.set_port(Some(port)).is_ok()).then_some(target)
    });
    target.ok_or_else(|| {
        ProblemType::Connection.with(format!(
            "a redirect must lead to HTTP on port {} or HTTPS on port {}, without credentials",
            ports.http_port, ports.tls_port
        ))
    })
}

async fn fetch(stream: impl AsyncRead + AsyncWrite + Unpin, url: &Url) -> Result<Reply, Problem> {
    let no_response = || ProblemType::Connection.with("the server sent no valid HTTP response");
    let path = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    let request = Request::get(path)
        .header(HOST, url.authority())
        .header(USER_AGENT, concat!("conclave/", env!("CARGO_PKG_VERSION")))
        .header(ACCEPT, "*/*")
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|_| no_response())?;
    let handshake = http1::Builder::new()
        .max_buf_size(HEADERS_LIMIT_BYTES)
        .handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|_| no_response())?;
    let mut exchange = pin!(async {
        let response = sender.send_request(request).await.map_err(|_| no_response())?;
        let location = response
            .headers()
            .get(LOCATION)
            .and_then(|value| value.to_str().ok());
        match (response.status(), location.map(str::to_owned)) {
            (StatusCode::OK, _) => {
                let body = Limited::new(response.into_body(), BODY_LIMIT_BYTES)
                    .collect()
                    .await;
                Ok(Reply::Body(body.map_err(|_| wrong_body())?.to_bytes()))
            }
            (status, Some(location)) if status.is_redirection() => Ok(Reply::Redirect(location)),
            (status, _) => Err(Problem::unauthorized(format!(
                "the challenge's URL returned status {}",
                status.as_u16()
            ))),
        }
    });
    // The connection is driven here, so that it closes when the validation ends.
    tokio::select! {
        reply = &mut exchange => reply,
        _ = connection => exchange.await,
    }
}

fn wrong_body() -> Problem {
    ProblemType::IncorrectResponse.with("the challenge's URL did not return the key authorization")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_stays_on_the_validation_ports() {
        let url = Url::parse("http://a.test/x").unwrap();
        let target = |location| {
            redirect_target(&url, location, &AcmeSection::default())
                .ok()
                .map(String::from)
        };
        assert_eq!(target("/y?z").as_deref(), Some("http://a.test/y?z"));
        assert_eq!(target("https://b.test:443/").as_deref(), Some("https://b.test/"));
        for location in [
            "http://b.test:8200/",
            "https://b.test:80/",
            "ftp://b.test/",
            "file:///x",
            "http://u:p@b.test/",
        ] {
            assert_eq!(target(location), None, "{location}");
        }
    }
}
