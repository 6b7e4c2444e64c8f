//! A blocking client for one S3 bucket.
//!
//! No request transfers more than one part, so each has a timeout and can be repeated.

use super::{
    AwsCredentials, AwsError, FileEntry, Listing, credentials::process_variable,
    endpoint::endpoint_and_region, http_client::PreparedClient, unusable_keys::original_of,
};
use bytes::Bytes;
use conclave_config::{AwsSection, S3Addressing, S3Encryption, S3Section, storage_address::join_key};
use object_store::{
    ClientOptions, GetOptions, GetRange, MultipartId, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode,
    RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    multipart::{MultipartStore, PartId},
    path::Path as Key,
};
use reqwest::{
    Url,
    header::{HeaderMap, HeaderValue},
};
use std::{
    io::{self, ErrorKind, SeekFrom},
    mem,
    ops::Range,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::{Duration, SystemTime},
};
use tokio::runtime::{Builder, Runtime};

/// The client of one bucket.
#[derive(Debug)]
pub(super) struct Bucket {
    client: AmazonS3,
    /// The client for requests that carry an object or a part. See [`upload_options`].
    upload_client: AmazonS3,
    pub(super) credentials: AwsCredentials,
    honors_conditions: AtomicBool,
}

/// Reads an object in ranges, which grow while it is read sequentially.
pub(super) struct ObjectReader {
    bucket: Arc<Bucket>,
    object: ObjectMeta,
    position: u64,
    /// The last range, and its offset in the object.
    range: Bytes,
    range_start: u64,
}

/// An object that is being written: with one request if it fits one part, and otherwise as a multipart upload.
pub(super) struct BucketUpload {
    bucket: Arc<Bucket>,
    key: Key,
    part_bytes: usize,
    buffer: Vec<u8>,
    /// The multipart upload, from its first part until it is complete.
    id: Option<MultipartId>,
    parts: Vec<PartId>,
}

const PART_BYTES: u64 = 8 << 20;
/// S3 allows 10,000 parts. This leaves room for an estimated size that is far too low.
const PLANNED_PARTS_MAX: u64 = 1_000;
/// Enough for the header of a backup or bundle.
const FIRST_RANGE_BYTES: u64 = 16 << 10;
/// The object with which conditional writes are tested. It stays, so that no permission to delete is needed.
const PROBE_NAME: &str = "conditional-write-probe";

static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("s3").enable_all().build()
});

impl Bucket {
    pub(super) fn new(name: &str, aws: &AwsSection, s3: &S3Section) -> Result<Self, AwsError> {
        if let Some((key, message)) = s3.problems().first() {
            return Err(AwsError::Setting(format!("{key}: {message}")));
        }
        let credentials = match &s3.credentials_file {
            Some(path) => AwsCredentials::from_file(path, None),
            None => AwsCredentials::new(aws)?,
        };
        let (endpoint, region) = endpoint_and_region(name, aws, s3, &process_variable)?;
        let timeout = Duration::from_millis(s3.timeout_ms);
        let ca_setting = match &s3.authority {
            Some(path) => ("s3.authority", Some(path.as_path())),
            None => ("aws.authority", aws.authority.as_deref()),
        };
        let http = PreparedClient::new(&endpoint, ca_setting, |client| client.timeout(timeout))?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(region)
            .with_endpoint(endpoint.as_str().trim_end_matches('/'))
            .with_virtual_hosted_style_request(s3.addressing == S3Addressing::VirtualHosted)
            .with_credentials(credentials.provider.clone())
            .with_http_connector(http)
            // A bucket with Object Lock rejects uploads without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: 3,
                retry_timeout: timeout * 2,
                ..RetryConfig::default()
            });
        let setting = |error: object_store::Error| AwsError::Setting(format!("s3: {error}"));
        if let Some(encryption) = s3.encryption {
            let key: AmazonS3ConfigKey = "server_side_encryption".parse().map_err(setting)?;
            let header = match encryption {
                S3Encryption::S3Managed => "AES256",
                S3Encryption::Kms => "aws:kms",
            };
            builder = builder.with_config(key, header);
        }
        if let Some(id) = &s3.kms_key_id {
            builder = builder.with_sse_kms_encryption(id);
        }
        let upload_builder = builder.clone().with_client_options(upload_options());
        Ok(Self {
            client: builder.build().map_err(setting)?,
            upload_client: upload_builder.build().map_err(setting)?,
            credentials,
            honors_conditions: AtomicBool::new(false),
        })
    }

    pub(super) fn list(&self, prefix: &str) -> io::Result<Listing> {
        let (client, prefix) = (self.client.clone(), parse_key(prefix)?);
        let prefix_key = prefix.clone();
        let listing = wait(async move { client.list_with_delimiter(Some(&prefix)).await })?;
        // Some tools create an empty object with the name of the prefix.
        let is_child = |key: &Key| *key != prefix_key && original_of(key).is_none();
        let name = |key: &Key| key.filename().filter(|_| is_child(key)).map(str::to_owned);
        let keys = listing.objects.iter().map(|object| &object.location);
        let unusable_keys = keys.chain(&listing.common_prefixes).filter_map(original_of);
        let file_entry = |object: &ObjectMeta| {
            Some(FileEntry {
                name: name(&object.location)?,
                bytes: object.size,
            })
        };
        Ok(Listing {
            files: listing.objects.iter().filter_map(file_entry).collect(),
            directories: listing.common_prefixes.iter().filter_map(name).collect(),
            skipped: unusable_keys
                .map(|key| format!("the key {key:?} has //, a part . or .., or a control character"))
                .collect(),
        })
    }

    pub(super) fn open(self: &Arc<Self>, key: &str) -> io::Result<ObjectReader> {
        let key = parse_key(key)?;
        // Not HEAD, whose errors have no body to explain them.
        let (object, range) = match self.get_range(&key, 0..FIRST_RANGE_BYTES) {
            Ok(first) => first,
            Err(error) if error.kind() != ErrorKind::Other => return Err(error),
            Err(error) => {
                // An empty object has no range.
                let client = self.client.clone();
                let object = wait(async move { client.head(&key).await }).ok();
                (
                    object.filter(|object| object.size == 0).ok_or(error)?,
                    Bytes::new(),
                )
            }
        };
        Ok(ObjectReader {
            bucket: self.clone(),
            object,
            position: 0,
            range,
            range_start: 0,
        })
    }

    pub(super) fn delete(&self, key: &str) -> io::Result<()> {
        let (client, key) = (self.client.clone(), parse_key(key)?);
        wait(async move { client.delete(&key).await })
    }

    pub(super) fn begin(self: &Arc<Self>, key: &str, approximate_bytes: u64) -> io::Result<BucketUpload> {
        let part_bytes = PART_BYTES.max(approximate_bytes / PLANNED_PARTS_MAX);
        Ok(BucketUpload {
            bucket: self.clone(),
            key: parse_key(key)?,
            part_bytes: usize::try_from(part_bytes).map_err(io::Error::other)?,
            buffer: Vec::new(),
            id: None,
            parts: Vec::new(),
        })
    }

    /// Returns false for 412 (the object exists) and for 409 (a concurrent write).
    pub(super) fn create_if_absent(&self, key: &str, content: Bytes) -> io::Result<bool> {
        match self.put(parse_key(key)?, content, PutMode::Create) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            put_result => put_result.map(|()| true),
        }
    }

    /// Fails if the service ignores `If-None-Match`, as some do.
    pub(super) fn check_conditional_writes(&self, prefix: &str) -> io::Result<()> {
        if self.honors_conditions.load(Ordering::Relaxed) {
            return Ok(());
        }
        let content =
            Bytes::from_static(b"Conclave writes this file to test that it cannot be overwritten.\n");
        let create = || self.create_if_absent(&join_key(prefix, PROBE_NAME), content.clone());
        // The first write succeeds if the object is new.
        if create()? && create()? {
            return Err(io::Error::new(
                ErrorKind::Unsupported,
                "this S3 service ignores conditional writes (If-None-Match), so two nodes could overwrite each \
                 other's files; use another service or a directory",
            ));
        }
        self.honors_conditions.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn put(&self, key: Key, content: Bytes, mode: PutMode) -> io::Result<()> {
        let client = self.upload_client.clone();
        wait(async move { client.put_opts(&key, content.into(), mode.into()).await }).map(drop)
    }

    fn get_range(&self, key: &Key, range: Range<u64>) -> io::Result<(ObjectMeta, Bytes)> {
        let (client, key) = (self.client.clone(), key.clone());
        let options = GetOptions {
            range: Some(GetRange::Bounded(range)),
            ..GetOptions::default()
        };
        wait(async move {
            let response = client.get_opts(&key, options).await?;
            let object = response.meta.clone();
            Ok((object, response.bytes().await?))
        })
    }
}

impl ObjectReader {
    pub(super) fn stamp(&self) -> (u64, SystemTime) {
        (self.object.size, self.object.last_modified.into())
    }

    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.object.size {
            return Ok(0);
        }
        if !(self.range_start..self.range_start + self.range.len() as u64).contains(&self.position) {
            self.fetch()?;
        }
        let rest = &self.range[(self.position - self.range_start) as usize..];
        let length = rest.len().min(buffer.len());
        buffer[..length].copy_from_slice(&rest[..length]);
        self.position += length as u64;
        Ok(length)
    }

    pub(super) fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
            SeekFrom::End(offset) => self.object.size.checked_add_signed(offset),
        };
        self.position = position.ok_or(ErrorKind::InvalidInput)?;
        Ok(self.position)
    }

    fn fetch(&mut self) -> io::Result<()> {
        let previous_bytes = mem::take(&mut self.range).len() as u64;
        let is_sequential = self.position == self.range_start + previous_bytes;
        let target_bytes = if is_sequential { previous_bytes * 8 } else { 0 };
        let end = self.position + target_bytes.clamp(PART_BYTES / 8, PART_BYTES);
        let range = self.position..end.min(self.object.size);
        let (object, range) = self.bucket.get_range(&self.object.location, range)?;
        if (object.size, &object.e_tag) != (self.object.size, &self.object.e_tag) || range.is_empty() {
            return Err(io::Error::other(
                "the object was replaced while it was being read",
            ));
        }
        (self.range, self.range_start) = (range, self.position);
        Ok(())
    }
}

impl BucketUpload {
    pub(super) fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            // Some services require all parts but the last to have the same size.
            if self.buffer.len() == self.part_bytes {
                self.send_part()?;
                self.buffer.reserve_exact(self.part_bytes);
            }
            let (chunk, rest) = bytes.split_at(bytes.len().min(self.part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(chunk);
            bytes = rest;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        let key = self.key.clone();
        let Some(id) = self.id.clone() else {
            let content = mem::take(&mut self.buffer).into();
            return self.bucket.put(key, content, PutMode::Overwrite);
        };
        self.send_part()?;
        let (client, parts) = (self.bucket.client.clone(), mem::take(&mut self.parts));
        wait(async move { client.complete_multipart(&key, &id, parts).await })?;
        self.id = None;
        Ok(())
    }

    fn send_part(&mut self) -> io::Result<()> {
        let id = match self.id.clone() {
            Some(id) => id,
            None => {
                let (client, key) = (self.bucket.client.clone(), self.key.clone());
                wait(async move { client.create_multipart(&key).await })?
            }
        };
        self.id = Some(id.clone());
        let (client, key) = (self.bucket.upload_client.clone(), self.key.clone());
        let (number, content) = (self.parts.len(), mem::take(&mut self.buffer));
        let part = wait(async move { client.put_part(&key, &id, number, content.into()).await })?;
        self.parts.push(part);
        Ok(())
    }
}

impl Drop for BucketUpload {
    /// Aborts an unfinished upload, whose parts would be stored and billed. If that fails, a lifecycle rule must do it.
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            let (client, key) = (self.bucket.client.clone(), self.key.clone());
            let _ = wait(async move { client.abort_multipart(&key, &id).await });
        }
    }
}

/// Adds the header that AWS requires of uploads to a bucket with Object Lock. S3 rejects it in a request without a checksum,
/// and it must be signed, so uploads have a client of their own.
fn upload_options() -> ClientOptions {
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-sdk-checksum-algorithm", HeaderValue::from_static("SHA256"));
    ClientOptions::new().with_default_headers(headers)
}

fn parse_key(key: &str) -> io::Result<Key> {
    Key::parse(key).map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))
}

/// Runs a request on the S3 thread, and blocks until it ends.
fn wait<T: Send + 'static>(
    request: impl Future<Output = object_store::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let runtime = RUNTIME.as_ref();
    let runtime =
        runtime.map_err(|error| io::Error::other(format!("cannot start the S3 client: {error}")))?;
    let (sender, receiver) = mpsc::sync_channel(1);
    runtime.spawn(async move {
        let _ = sender.send(request.await.map_err(|error| to_io_error(&error)));
    });
    // `object_store` panics on some malformed credentials and responses.
    let channel_error = |_| Err(io::Error::other("the S3 request failed unexpectedly"));
    receiver.recv().unwrap_or_else(channel_error)
}

fn to_io_error(error: &object_store::Error) -> io::Error {
    use object_store::Error::{AlreadyExists, NotFound, PermissionDenied, Unauthenticated};
    let text = conclave_outbound::chain(error);
    let kind = match error {
        NotFound { .. } => ErrorKind::NotFound,
        AlreadyExists { .. } => ErrorKind::AlreadyExists,
        PermissionDenied { .. } | Unauthenticated { .. } => ErrorKind::PermissionDenied,
        _ if text.contains("timed out") => ErrorKind::TimedOut,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, summarize(&text))
}

/// Shortens an error of `object_store`, which has no accessors for its parts. Of a response body it keeps only the code
/// and the message: after a wrong signature, the rest repeats the request with its session token.
fn summarize(text: &str) -> String {
    const CHARACTERS_MAX: usize = 400;
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split('<').next().filter(|content| !content.is_empty())
    };
    let request = text.split_once("Error performing ").map(|(_, request)| request);
    // Skip headings such as "Error performing list request: Error performing GET".
    let request = request.map(|request| {
        request
            .split_once(": Error performing ")
            .map_or(request, |(_, inner)| inner)
    });
    let url = request.and_then(|request| request.split(' ').nth(1));
    let server = url.and_then(|url| Url::parse(url).ok());
    let server = server.map_or_else(
        || "the server".to_owned(),
        |url| url.origin().ascii_serialization(),
    );
    let cause = request
        .and_then(|request| request.split_once(" - "))
        .map(|(_, cause)| cause);
    let status = text
        .split_once("status code: ")
        .and_then(|(_, rest)| rest.split(':').next());
    let summary = match (status, cause) {
        (Some(status), _) => {
            let parts = [Some(status), element("Code"), element("Message")];
            let parts: Vec<&str> = parts.into_iter().flatten().collect();
            format!("{server} responded {}", parts.join(": "))
        }
        (None, _) if text.contains("timed out") => {
            format!("the request to {server} timed out (s3.timeout_ms)")
        }
        (None, Some(cause)) => format!(
            "the request to {server} failed: {}",
            cause.trim_start_matches("HTTP error: ")
        ),
        (None, None) => text.trim_start_matches("Generic S3 error: ").to_owned(),
    };
    let printable = summary.chars().take_while(|character| *character != '<');
    printable
        .filter(|character| !character.is_control())
        .take(CHARACTERS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_the_cause_and_drop_the_echoed_request() {
        for (text, summary) in [
            (
                "Generic S3 error: Error performing list request: Error performing GET https://s3.example/b?list-type=2 in \
                 3ms - Server returned non-2xx status code: 403 Forbidden: <?xml?>\n<Error><Code>SignatureDoesNotMatch</Code>\
                 <Message>Check your key.</Message><CanonicalRequest>x-amz-security-token:hunter2</CanonicalRequest></Error>",
                "https://s3.example responded 403 Forbidden: SignatureDoesNotMatch: Check your key.",
            ),
            (
                "Generic S3 error: Error performing PUT http://127.0.0.1:9/b/k in 1s, after 3 retries, max_retries: 3, \
                 retry_timeout: 120s  - HTTP error: error sending request: Connection refused",
                "the request to http://127.0.0.1:9 failed: error sending request: Connection refused",
            ),
            (
                "Generic S3 error: Error performing PUT http://127.0.0.1:9/b/k in 1s - HTTP error: operation timed out",
                "the request to http://127.0.0.1:9 timed out (s3.timeout_ms)",
            ),
            (
                "Generic S3 error: /etc/keys: No such file",
                "/etc/keys: No such file",
            ),
        ] {
            assert_eq!(summarize(text), summary);
        }
    }
}
