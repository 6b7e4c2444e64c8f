//! Explains why a node rejected the client certificate.
//!
//! With TLS 1.3, a node verifies the client certificate only after the client has finished its handshake. The
//! request is in flight by then, so the node's alert may be lost when the connection closes. After a
//! connection closes without an alert, this module therefore connects again and sends nothing, to receive the
//! alert.

use conclave_files::certificate::CertificateInfo;
use conclave_outbound::{HttpsProxy, format_time, tls_error};
use conclave_pki::CertificateSubject;
use futures::FutureExt;
use reqwest::Url;
use rustls::{AlertDescription, ClientConfig, Error as TlsError, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::{io, sync::Arc, time::Duration};
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// How long to wait for an alert. A node that accepts the certificate also responds immediately, with its
/// HTTP/2 preface.
const ALERT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the problem with the client certificate behind a failed request, if any. `tls` is set if there is a client
/// certificate.
pub(super) async fn explain(
    address: &Url,
    error: &reqwest::Error,
    tls: Option<&Arc<ClientConfig>>,
    proxy: Option<&HttpsProxy>,
) -> Option<String> {
    let cause = match (tls_error(error), tls) {
        (Some(cause), _) => Some(cause),
        (None, Some(tls)) if !error.is_connect() && !error.is_timeout() => {
            probe_tls_alert(address, tls.clone(), proxy).await
        }
        _ => None,
    };
    let client_certificate = tls.and_then(|tls| own_certificate(tls));
    match cause? {
        TlsError::AlertReceived(alert) => describe_alert(alert, client_certificate.as_ref()),
        _ => None,
    }
}

/// Connects without sending a request, and returns the node's TLS alert.
async fn probe_tls_alert(
    address: &Url,
    tls: Arc<ClientConfig>,
    proxy: Option<&HttpsProxy>,
) -> Option<TlsError> {
    let probe = async { connect(address, tls, proxy).await?.read_u8().await };
    let error = timeout(ALERT_TIMEOUT, probe).await.ok()?.err()?;
    tls_error(&error)
}

/// Opens a TLS connection to a node.
pub(super) async fn connect(
    address: &Url,
    tls: Arc<ClientConfig>,
    proxy: Option<&HttpsProxy>,
) -> io::Result<TlsStream<TcpStream>> {
    let host = address.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = match proxy {
        Some(proxy) => proxy.tunnel(address).boxed().await?,
        None => TcpStream::connect((host, address.port_or_known_default().unwrap_or_default())).await?,
    };
    TlsConnector::from(tls).connect(name, stream).await
}

pub(super) fn own_certificate(tls: &ClientConfig) -> Option<CertificateDer<'static>> {
    let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
    let key = tls.client_auth_cert_resolver.resolve(&[], &schemes)?;
    key.cert.first().cloned()
}

/// Describes an alert. Returns `None` if it is not about the client certificate.
fn describe_alert(
    alert: AlertDescription,
    client_certificate: Option<&CertificateDer<'static>>,
) -> Option<String> {
    let der = client_certificate.map(CertificateDer::as_ref);
    let description = match alert {
        AlertDescription::CertificateExpired => match der.and_then(describe_validity_problem) {
            Some(reason) => format!("the client certificate {reason}"),
            None => "the client certificate is expired or not yet valid by the node's clock, but valid by \
                 this host's; check both clocks"
                .to_owned(),
        },
        AlertDescription::CertificateRevoked => "the client certificate was revoked".to_owned(),
        // `DecryptError` means that a trusted CA has the issuer's name but a different key.
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "the client certificate is signed by no CA that the node trusts (`tls.client_authority`)"
                .to_owned()
        }
        AlertDescription::CertificateRequired => "the node requires a client certificate".to_owned(),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied => {
            let subject_error = der.and_then(|der| CertificateSubject::from_der(der).err());
            match subject_error {
                Some(reason) => format!("the client certificate was rejected: {reason}"),
                None if alert == AlertDescription::UnsupportedCertificate => {
                    "the client certificate lacks the extended key usage clientAuth".to_owned()
                }
                None => format!("the client certificate was rejected (TLS alert {alert:?})"),
            }
        }
        _ => return None,
    };
    Some(description)
}

fn describe_validity_problem(der: &[u8]) -> Option<String> {
    let certificate = CertificateInfo::from_der(der)?;
    let now_s = i64::try_from(UnixTime::now().as_secs()).ok()?;
    let (from, until) = (certificate.not_before_s, certificate.not_after_s);
    if now_s > until {
        Some(format!("expired on {}", format_time(until)))
    } else if now_s < from {
        Some(format!("is not valid before {}", format_time(from)))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_pki::{CaKind, CertificateAuthority, ClientName, Validity};
    use rustls_pki_types::pem::PemObject;
    use std::time::SystemTime;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn certificate(validity: Validity) -> CertificateDer<'static> {
        let authority =
            CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(1)).expect("a CA");
        let name = ClientName::parse("cn:app").expect("a name");
        let issued = authority.issue_client(&name, validity).expect("a certificate");
        CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("a certificate")
    }

    #[test]
    fn each_certificate_alert_has_a_description() {
        let own = certificate(Validity::days(1));
        for (alert, part) in [
            (AlertDescription::CertificateExpired, "clock"),
            (AlertDescription::CertificateRevoked, "revoked"),
            (AlertDescription::UnknownCA, "no CA that the node trusts"),
            (AlertDescription::DecryptError, "no CA that the node trusts"),
            (
                AlertDescription::CertificateRequired,
                "requires a client certificate",
            ),
            (AlertDescription::UnsupportedCertificate, "clientAuth"),
            (AlertDescription::BadCertificate, "was rejected"),
        ] {
            let description = describe_alert(alert, Some(&own)).expect("words");
            assert!(description.contains(part), "{description}");
        }
        assert_eq!(describe_alert(AlertDescription::InternalError, Some(&own)), None);
    }

    #[test]
    fn distinguishes_expired_from_not_yet_valid() {
        let now = SystemTime::now();
        for (from, until, part) in [
            (now - 3 * DAY, now - DAY, "expired on"),
            (now + DAY, now + 3 * DAY, "is not valid before"),
        ] {
            let own = certificate(Validity { from, until });
            let description =
                describe_alert(AlertDescription::CertificateExpired, Some(&own)).expect("words");
            assert!(description.contains(part), "{description}");
        }
    }
}
