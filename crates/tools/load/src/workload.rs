//! The benchmark workloads: puts, gets, polls or a mix, on a set of equally sized secrets, through the setec
//! API.

use super::{Connection, Driver, Target};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use clap::ValueEnum;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

/// A workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Workload {
    /// Write new values
    Put,
    /// Read active values. A quorum logs each read before it returns, unless the mount counts repeated reads
    Get,
    /// Poll unchanged secrets. Any node answers with 304
    Poll,
    /// 10% puts, 20% gets and 70% polls
    Mixed,
}

/// The secrets of a benchmark. Clones share the known active versions.
#[derive(Clone)]
pub struct Secrets {
    prefix: Arc<str>,
    value_bytes: usize,
    /// Each secret's active version as last reported, initially 1.
    active: Arc<[AtomicU32]>,
}

impl Secrets {
    /// `count` secrets, at least one, whose names begin with the prefix.
    pub fn new(prefix: &str, count: usize, value_bytes: usize) -> Self {
        Self {
            prefix: prefix.into(),
            value_bytes,
            active: (0..count.max(1)).map(|_| AtomicU32::new(1)).collect(),
        }
    }

    /// The number of secrets.
    pub fn count(&self) -> usize {
        self.active.len()
    }

    /// The size of each value.
    pub fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// The index of the secret for an operation. Consecutive numbers are spread over all secrets.
    pub fn scattered(&self, number: u64) -> usize {
        scattered(number, self.count() as u64) as usize
    }

    /// A secret's name.
    pub fn name(&self, index: usize) -> String {
        format!("{}{index:07}", self.prefix)
    }

    /// A value that differs for each number. The initial value (`None`) is constant, so that filling again
    /// creates no versions.
    pub fn value(&self, number: Option<u64>) -> String {
        let mut value = number.map_or_else(|| "first ".to_owned(), |number| format!("{number} "));
        while value.len() < self.value_bytes {
            value.push_str("0123456789abcdef");
        }
        value.truncate(self.value_bytes);
        value
    }
}

/// What a client does for each operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Task {
    /// Puts each secret's initial value, in order.
    Fill,
    Work(Workload),
}

/// One client of one node.
pub struct WorkloadClient {
    connection: Connection,
    secrets: Secrets,
    task: Task,
    /// Makes each run's values different.
    run: u64,
}

impl WorkloadClient {
    /// A client that creates the secrets. The operation number is the secret's index.
    pub fn filling(target: Target, secrets: Secrets) -> Self {
        Self {
            connection: Connection::new(target),
            secrets,
            task: Task::Fill,
            run: 0,
        }
    }

    /// A client that runs a workload on existing secrets. `run` makes its values differ from another run's.
    pub fn working(target: Target, secrets: Secrets, kind: Workload, run: u64) -> Self {
        Self {
            connection: Connection::new(target),
            secrets,
            task: Task::Work(kind),
            run,
        }
    }

    async fn put(&mut self, index: usize, number: Option<u64>) -> Result<(), String> {
        let name = Value::from(self.secrets.name(index));
        let value = self
            .secrets
            .value(number.map(|number| self.run.wrapping_add(number)));
        let value = STANDARD.encode(value);
        let body = format!(r#"{{"Name":{name},"Value":"{value}"}}"#);
        let (status, response_body) = self.connection.post("/api/put", body.into()).await?;
        check_status(status, &response_body)
    }

    async fn get(&mut self, index: usize) -> Result<(), String> {
        let body = format!(r#"{{"Name":{}}}"#, Value::from(self.secrets.name(index)));
        let (status, response_body) = self.connection.post("/api/get", body.into()).await?;
        check_status(status, &response_body)
    }

    async fn poll(&mut self, index: usize) -> Result<(), String> {
        let name = Value::from(self.secrets.name(index));
        let version = self.secrets.active[index].load(Ordering::Relaxed);
        let body = format!(r#"{{"Name":{name},"Version":{version},"UpdateIfChanged":true}}"#);
        let (status, response_body) = self.connection.post("/api/get", body.into()).await?;
        if status == StatusCode::NOT_MODIFIED {
            return Ok(());
        }
        check_status(status, &response_body)?;
        let response: PollResponse =
            serde_json::from_slice(&response_body).map_err(|error| error.to_string())?;
        self.secrets.active[index].store(response.version, Ordering::Relaxed);
        Err("a poll was answered with a value: it had changed".into())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PollResponse {
    version: u32,
}

impl Driver for WorkloadClient {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        let index = self.secrets.scattered(number);
        let count = self.secrets.count() as u64;
        match self.task {
            Task::Fill => self.put((number % count) as usize, None).await,
            Task::Work(Workload::Put) => self.put(index, Some(number)).await,
            Task::Work(Workload::Get) => self.get(index).await,
            Task::Work(Workload::Poll) => self.poll(index).await,
            Task::Work(Workload::Mixed) => match number % 10 {
                0 => self.put(index, Some(number)).await,
                1 | 2 => self.get(index).await,
                _ => self.poll(index).await,
            },
        }
    }
}

fn scattered(number: u64, count: u64) -> u64 {
    // Fibonacci hashing (Knuth, The Art of Computer Programming, volume 3, section 6.4).
    let hash = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((u128::from(hash) * u128::from(count)) >> 64) as u64
}

fn check_status(status: StatusCode, response_body: &Bytes) -> Result<(), String> {
    if status == StatusCode::OK {
        return Ok(());
    }
    let text = String::from_utf8_lossy(response_body);
    Err(format!("{}: {}", status.as_u16(), text.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn operations_reach_all_secrets() {
        let reached: BTreeSet<u64> = (0..1000).map(|number| scattered(number, 64)).collect();
        assert_eq!(reached, (0..64).collect());
        assert_eq!(scattered(12345, 1), 0);
    }

    #[test]
    fn values_have_their_size_and_differ() {
        let secrets = Secrets::new("bench/", 10, 256);
        assert_eq!(secrets.value(None).len(), 256);
        assert_eq!(secrets.value(Some(7)).len(), 256);
        assert_ne!(secrets.value(Some(7)), secrets.value(Some(8)));
        assert_eq!(secrets.name(3), "bench/0000003");
    }
}
