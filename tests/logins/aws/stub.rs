//! An STS that verifies nothing. It records requests, and gives the responses that moto cannot.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::loopback::unique_address;
use serde_json::{Value, json};
use std::{
    io,
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// The principal of the default response.
pub(crate) const USER_ARN: &str = "arn:aws:iam::123456789012:user/alice";

struct State {
    /// Empty: the connection is closed instead.
    response: String,
    requests: Vec<String>,
}

pub(crate) struct StubSts {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl StubSts {
    pub(crate) async fn start() -> Self {
        let address = unique_address();
        let listener = TcpListener::bind(address).await.expect("a free port");
        let state = Arc::new(Mutex::new(State {
            response: http_response("200 OK", &identity(USER_ARN)),
            requests: Vec::new(),
        }));
        let shared_state = state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, shared_state.clone()));
            }
        });
        Self {
            url: format!("http://{address}"),
            state,
        }
    }

    /// A `config/client` without credentials.
    pub(crate) fn client_config(&self) -> Value {
        json!({"sts_endpoint": self.url, "iam_endpoint": self.url})
    }

    pub(crate) fn respond_with(&self, response: String) {
        self.state.lock().unwrap().response = response;
    }

    /// Removes and returns the text of the requests so far.
    pub(crate) fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().requests)
    }
}

/// A login that only this server accepts, because its signature is made up.
// For the tests of the settings that all auth methods share, which include this file.
#[allow(dead_code)]
pub(crate) fn made_up_login(role: &str) -> Value {
    let authorization =
        "AWS4-HMAC-SHA256 Credential=A/20270101/us-east-1/sts/aws4_request, SignedHeaders=host, Signature=0";
    json!({
        "role": role,
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode("https://sts.amazonaws.com/"),
        "iam_request_body": STANDARD.encode("Action=GetCallerIdentity&Version=2011-06-15"),
        "iam_request_headers": {"Authorization": authorization, "Content-Type": "application/x-www-form-urlencoded"},
    })
}

/// `status` can be followed by headers.
pub(crate) fn http_response(status: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/xml\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// The XML of a response, as in AWS's API reference.
pub(crate) fn identity(arn: &str) -> String {
    format!(
        "<GetCallerIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\n  <GetCallerIdentityResult>\n    \
         <Arn>{arn}</Arn>\n    <UserId>AIDAALICE</UserId>\n    <Account>123456789012</Account>\n  </GetCallerIdentityResult>\n  \
         <ResponseMetadata><RequestId>1</RequestId></ResponseMetadata>\n</GetCallerIdentityResponse>\n"
    )
}

async fn serve(stream: TcpStream, state: Arc<Mutex<State>>) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
    stream.read_exact(&mut body).await?;
    let response = {
        let mut state = state.lock().unwrap();
        state.requests.push(head + &String::from_utf8_lossy(&body));
        state.response.clone()
    };
    stream.write_all(response.as_bytes()).await
}
