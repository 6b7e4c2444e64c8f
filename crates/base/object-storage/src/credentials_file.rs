//! Reads access keys from a file in the format of `~/.aws/credentials`.

use async_trait::async_trait;
use conclave_config::aws_profile::AwsProfile;
use conclave_files::{Exposure, text};
use object_store::{CredentialProvider, aws::AwsCredential};
use std::{fs, path::PathBuf, sync::Arc};
use zeroize::Zeroizing;

/// One profile of a credentials file. The file is read for each request, so that keys can be replaced.
#[derive(Clone, Debug)]
pub(super) struct CredentialsFile {
    pub(super) path: PathBuf,
    pub(super) profile: String,
}

const LIMIT_BYTES: u64 = 1 << 20;

impl CredentialsFile {
    /// Reads the keys. The error names the file and never quotes it.
    pub(super) fn read(&self) -> Result<AwsCredential, String> {
        let path = self.path.display();
        let metadata = fs::metadata(&self.path).map_err(|error| format!("{path}: {error}"))?;
        if Exposure::of(&metadata) == Exposure::ToOthers {
            return Err(format!("{path}: can be read by others; chmod 600 it"));
        }
        let text = text::read(&self.path, LIMIT_BYTES).map_err(|error| error.to_string())?;
        parse(&Zeroizing::new(text), &self.profile).map_err(|reason| format!("{path}: {reason}"))
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let file = self.clone();
        let read = tokio::task::spawn_blocking(move || file.read()).await?;
        read.map(Arc::new).map_err(|reason| object_store::Error::Generic {
            store: "S3",
            source: reason.into(),
        })
    }
}

fn parse(text: &str, profile: &str) -> Result<AwsCredential, String> {
    let keys = AwsProfile::parse(text, profile)?;
    Ok(AwsCredential {
        key_id: keys.key_id.to_owned(),
        secret_key: keys.secret_key.to_owned(),
        token: keys.token.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# keys\r\n[default]\r\naws_access_key_id = A\r\n#aws_secret_access_key = old\r\n\
                        AWS_SECRET_ACCESS_KEY=a/b=\r\n\r\n[ backup ]\naws_access_key_id=B\n\
                        aws_secret_access_key = b\naws_session_token = t==\n[half]\naws_access_key_id = C\n\
                        [spaces]\naws_access_key_id = two words";

    #[test]
    fn each_profile_has_its_own_keys() {
        let keys = |profile| parse(FILE, profile).map(|keys| (keys.key_id, keys.secret_key, keys.token));
        assert_eq!(keys("default"), Ok(("A".into(), "a/b=".into(), None)));
        assert_eq!(keys("backup"), Ok(("B".into(), "b".into(), Some("t==".into()))));
        assert_eq!(
            keys("half"),
            Err("has no aws_secret_access_key under [half]".into())
        );
        assert_eq!(
            keys("other"),
            Err("has no aws_access_key_id under [other]".into())
        );
        assert!(keys("spaces").unwrap_err().contains("one word"));
    }
}
