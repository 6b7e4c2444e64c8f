//! Requests a report and reads its lines.

use super::{
    Client, ClientError,
    follow::{STREAM_READ_TIMEOUT, connect_with},
    native::error_from_code,
};
use bytes::Bytes;
use conclave_proto::reports::{ReportLine, ReportRequest, ReportRow};
use futures::stream::{self, BoxStream, StreamExt};
use std::{io, marker::PhantomData};
use tokio::time::timeout;
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    io::StreamReader,
};

type ResponseLines = FramedRead<StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>, LinesCodec>;

/// A report that is being received.
pub struct Report<Row> {
    /// `None` after the summary.
    lines: Option<ResponseLines>,
    row: PhantomData<fn() -> Row>,
}

const LINE_BYTES_MAX: usize = 1 << 20;

impl Client {
    /// Starts the report that has rows of type `Row`. The timeout covers only the start. Requires `audit`.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
    /// # let client = cluster.client();
    /// # client.put("db/password", b"value").await?;
    /// # client.get("db/password", None).await?;
    /// use conclave_client::reports::{ConsumerRow, ReportLine, ReportRequest};
    ///
    /// let mut request = ReportRequest::default();
    /// request.selection.secret = Some("db/password".to_owned());
    /// let mut report = client.report::<ConsumerRow>(&request).await?;
    /// while let Some(line) = report.next().await? {
    ///     if let ReportLine::Row(row) = line {
    ///         println!("{} has version {}", row.consumer, row.version);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn report<Row: ReportRow>(&self, request: &ReportRequest) -> Result<Report<Row>, ClientError> {
        let body = Bytes::from(serde_json::to_vec(request).expect("a request always serializes to JSON"));
        let route = format!("reports/{}", Row::REPORT);
        let response = match connect_with(self, &route, Some(&body), false).await {
            // An unknown route gets a plain-text response.
            Err(ClientError::Other(message)) if message.contains("404 Not Found") => {
                let message = format!("the node has no reports, and must be upgraded: {message}");
                return Err(ClientError::Other(message));
            }
            response => response?,
        };
        let chunks = stream::unfold(response, |mut response| async move {
            let chunk = response.chunk().await.map_err(io::Error::other).transpose()?;
            Some((chunk, response))
        });
        let codec = LinesCodec::new_with_max_length(LINE_BYTES_MAX);
        Ok(Report {
            lines: Some(FramedRead::new(StreamReader::new(chunks.boxed()), codec)),
            row: PhantomData,
        })
    }
}

impl<Row: ReportRow> Report<Row> {
    /// Returns the next progress line or row, then the summary, and then `None`.
    ///
    /// # Errors
    /// The report failed, or [`ClientError::Unavailable`] if the connection breaks or is silent for 45 s. The rows
    /// so far are then incomplete. A report cannot be resumed.
    pub async fn next(&mut self) -> Result<Option<ReportLine<Row>>, ClientError> {
        let Some(lines) = &mut self.lines else {
            return Ok(None);
        };
        let incomplete_error =
            |reason: &str| ClientError::Unavailable(format!("the report is incomplete: {reason}"));
        let line = match timeout(STREAM_READ_TIMEOUT, lines.next()).await {
            Ok(Some(Ok(line))) => line,
            Ok(Some(Err(error))) => return Err(incomplete_error(&error.to_string())),
            Ok(None) => return Err(incomplete_error("the node closed the connection")),
            Err(_) => return Err(incomplete_error("the node stopped sending")),
        };
        match serde_json::from_str::<ReportLine<Row>>(&line) {
            Ok(ReportLine::Error(error)) => Err(error_from_code(error.code, error.message)),
            Ok(line) => {
                if matches!(line, ReportLine::Summary(_)) {
                    self.lines = None;
                }
                Ok(Some(line))
            }
            Err(error) => Err(ClientError::Other(format!("cannot parse the report: {error}"))),
        }
    }
}
