//! A small S3 service on loopback that fails on request. It is also the instance metadata service. It checks the access
//! key, but no signature: SeaweedFS does that.

use super::ACCESS_KEY;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response, body::Incoming, http::request::Parts, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::{net::TcpListener, task::JoinHandle};

/// The service, with the one bucket `bucket`. It needs a multi-threaded runtime to respond while a test runs the CLI.
pub(super) struct MockS3 {
    pub endpoint: String,
    state: Arc<Mutex<MockState>>,
    server: JoinHandle<()>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Fault {
    #[default]
    None,
    MissingBucket,
    Full,
    /// Never responds to an upload.
    Slow,
    /// Closes the connection at the second part of a multipart upload.
    CutOff,
    /// Stores only half of an object, and reports success.
    Truncating,
    NoReading,
    NoDeletion,
    IgnoringConditions,
    /// Stores the next bundle, and closes the connection without a response.
    LosingOneResponse,
}

#[derive(Default)]
pub(super) struct MockState {
    pub fault: Fault,
    pub objects: BTreeMap<String, Bytes>,
    /// The parts of unfinished multipart uploads, by key.
    pub uploads: BTreeMap<String, BTreeMap<u32, Bytes>>,
    pub aborted_uploads: usize,
    /// The keys that are listed, but cannot be read.
    pub in_glacier: BTreeSet<String>,
    pub requests: usize,
    pub metadata_requests: usize,
    /// The encryption headers of each request that created an object.
    pub encryption: BTreeSet<String>,
}

type Reply = Response<Full<Bytes>>;

impl MockS3 {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let state = Arc::<Mutex<MockState>>::default();
        let shared = state.clone();
        let server = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let state = shared.clone();
                let service = service_fn(move |request| serve(state.clone(), request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
            }
        });
        Self {
            endpoint,
            state,
            server,
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().expect("a lock")
    }

    pub(super) fn fail(&self, fault: Fault) {
        self.state().fault = fault;
    }

    /// The keys that end in `extension`.
    pub(super) fn keys(&self, extension: &str) -> Vec<String> {
        let state = self.state();
        state
            .objects
            .keys()
            .filter(|key| key.ends_with(extension))
            .cloned()
            .collect()
    }
}

impl Drop for MockS3 {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// An error closes the connection.
async fn serve(state: Arc<Mutex<MockState>>, request: Request<Incoming>) -> io::Result<Reply> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let is_slow = state.lock().expect("a lock").fault == Fault::Slow;
    if is_slow && head.method == "PUT" {
        std::future::pending::<()>().await;
    }
    let reply = state.lock().expect("a lock").reply(&head, body);
    reply.ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
}

impl MockState {
    fn reply(&mut self, head: &Parts, body: Bytes) -> Option<Reply> {
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let query: BTreeMap<String, String> = query.into_owned().collect();
        if let Some(path) = head.uri.path().strip_prefix("/latest/") {
            return Some(self.metadata(path, header("x-aws-ec2-metadata-token")));
        }
        self.requests += 1;
        if !header("authorization").is_some_and(|text| text.contains(&format!("Credential={ACCESS_KEY}/"))) {
            return Some(error(403, "InvalidAccessKeyId"));
        }
        let key = head.uri.path().strip_prefix("/bucket");
        let Some(key) = key.filter(|_| self.fault != Fault::MissingBucket) else {
            return Some(error(404, "NoSuchBucket"));
        };
        let (key, method) = (key.trim_start_matches('/'), head.method.as_str());
        let is_part = query.contains_key("uploadId");
        if matches!(method, "PUT" | "POST") && !is_part {
            let encryption = header("x-amz-server-side-encryption").unwrap_or("none");
            let kms_key = header("x-amz-server-side-encryption-aws-kms-key-id").unwrap_or("none");
            self.encryption.insert(format!("{encryption} {kms_key}"));
        }
        let has_algorithm = header("x-amz-sdk-checksum-algorithm") == Some("SHA256")
            && header("authorization").is_some_and(|text| text.contains("x-amz-sdk-checksum-algorithm"));
        Some(match (method, is_part) {
            ("PUT", _) if self.fault == Fault::Full => error(403, "QuotaExceeded"),
            // S3 requires this in a bucket with Object Lock.
            ("PUT", _) if header("x-amz-checksum-sha256").is_none() => error(400, "InvalidRequest"),
            // It also requires the algorithm, and rejects that without a checksum.
            _ if has_algorithm != (method == "PUT") => error(400, "InvalidRequest"),
            ("GET" | "HEAD", _) if self.in_glacier.contains(key) => error(403, "InvalidObjectState"),
            ("GET", _) if key.is_empty() => self.list(query.get("prefix").map_or("", String::as_str)),
            ("GET" | "HEAD", _) if self.fault == Fault::NoReading => error(403, "AccessDenied"),
            ("GET" | "HEAD", _) => self.get(key, header("range")),
            ("PUT", false) => {
                let is_conditional =
                    header("if-none-match").is_some() && self.fault != Fault::IgnoringConditions;
                if is_conditional && self.objects.contains_key(key) {
                    return Some(error(412, "PreconditionFailed"));
                }
                self.store(key, body);
                if self.fault == Fault::LosingOneResponse && key.ends_with(".bundle") {
                    self.fault = Fault::None;
                    return None;
                }
                respond(200, "")
            }
            ("POST", false) => {
                self.uploads.insert(key.to_owned(), BTreeMap::new());
                respond(
                    200,
                    "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>",
                )
            }
            ("PUT", true) => {
                let number = query["partNumber"].parse().expect("a part number");
                if self.fault == Fault::CutOff && number == 2 {
                    return None;
                }
                self.uploads.get_mut(key)?.insert(number, body);
                respond(200, "")
            }
            ("POST", true) => {
                let parts: Vec<Bytes> = self.uploads.remove(key)?.into_values().collect();
                self.store(key, parts.concat().into());
                respond(
                    200,
                    "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>",
                )
            }
            ("DELETE", true) => {
                self.aborted_uploads += usize::from(self.uploads.remove(key).is_some());
                respond(204, "")
            }
            ("DELETE", false) if self.fault == Fault::NoDeletion => error(403, "AccessDenied"),
            ("DELETE", false) => {
                self.objects.remove(key);
                respond(204, "")
            }
            _ => error(405, "MethodNotAllowed"),
        })
    }

    /// Version 2 of the instance metadata service, which requires a session token.
    fn metadata(&mut self, path: &str, token: Option<&str>) -> Reply {
        self.metadata_requests += 1;
        match (path, token) {
            ("api/token", _) => respond(200, "session"),
            ("meta-data/iam/security-credentials/", Some("session")) => respond(200, "role"),
            ("meta-data/iam/security-credentials/role", Some("session")) => respond(
                200,
                format!(
                    r#"{{"AccessKeyId": "{ACCESS_KEY}", "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-01T00:00:00Z"}}"#
                ),
            ),
            _ => respond(401, ""),
        }
    }

    fn store(&mut self, key: &str, mut content: Bytes) {
        if self.fault == Fault::Truncating {
            content.truncate(content.len() / 2);
        }
        self.objects.insert(key.to_owned(), content);
    }

    fn get(&self, key: &str, range: Option<&str>) -> Reply {
        let Some(content) = self.objects.get(key) else {
            return error(404, "NoSuchKey");
        };
        let Some((first, last)) = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
        else {
            return respond(200, content.clone());
        };
        let [first, last] = [first, last].map(|offset| offset.parse::<usize>().expect("an offset"));
        if first >= content.len() {
            return error(416, "InvalidRange");
        }
        let last = last.min(content.len() - 1);
        let mut reply = respond(206, content.slice(first..=last));
        let range = format!("bytes {first}-{last}/{}", content.len());
        reply
            .headers_mut()
            .insert("content-range", range.parse().expect("a header"));
        reply
    }

    fn list(&self, prefix: &str) -> Reply {
        let (mut objects, mut directories) = (String::new(), BTreeSet::new());
        for (key, content) in &self.objects {
            match key.strip_prefix(prefix).map(|rest| rest.split_once('/')) {
                None => {}
                Some(Some((directory, _))) => {
                    directories.insert(format!(
                        "<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>"
                    ));
                }
                Some(None) => {
                    let bytes = content.len();
                    objects += &format!(
                        "<Contents><Key>{key}</Key><Size>{bytes}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                    );
                }
            }
        }
        let directories: String = directories.into_iter().collect();
        respond(
            200,
            format!("<ListBucketResult>{objects}{directories}</ListBucketResult>"),
        )
    }
}

fn respond(status: u16, body: impl Into<Bytes>) -> Reply {
    let response = Response::builder()
        .status(status)
        .header("etag", "\"1\"")
        .header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT");
    response.body(Full::new(body.into())).expect("a response")
}

fn error(status: u16, code: &str) -> Reply {
    respond(
        status,
        format!("<Error><Code>{code}</Code><Message>from the mock</Message></Error>"),
    )
}
