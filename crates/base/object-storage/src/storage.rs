//! [`Storage`]: the same file operations on a directory and on a prefix in an S3 bucket.

use super::{
    Address, AwsError,
    bucket::{Bucket, BucketUpload, ObjectReader},
    directory::{self, NewFile},
};
use bytes::Bytes;
use conclave_config::{AwsSection, S3Section, storage_address::join_key};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

/// A directory, or a prefix in a bucket. All methods block. Their errors do not repeat the address.
#[derive(Clone, Debug)]
pub struct Storage {
    address: Address,
    /// Set exactly if the address is in S3.
    bucket: Option<Arc<Bucket>>,
}

/// The direct children of a [`Storage`], sorted by name.
#[derive(Default, Debug)]
pub struct Listing {
    pub files: Vec<FileEntry>,
    pub directories: Vec<String>,
    /// Describes each child that cannot be used as a file or directory.
    pub skipped: Vec<String>,
}

/// A file in a [`Listing`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileEntry {
    pub name: String,
    pub bytes: u64,
}

/// An open file. Reading one in S3 holds at most 8 MiB in memory, and fails if the object is replaced.
pub struct StoredFile(FileSource);

enum FileSource {
    Local(File),
    S3(ObjectReader),
}

/// A file that is being written. It appears only with [`Self::finish`]; dropping it discards what was written.
pub struct Upload(UploadTarget);

enum UploadTarget {
    Local(NewFile),
    S3(BucketUpload),
}

/// A file that can be read back before it gets its name, and gets it only if that is free.
pub struct Draft(DraftTarget);

enum DraftTarget {
    Local(NewFile),
    S3 {
        bucket: Arc<Bucket>,
        key: String,
        content: Vec<u8>,
    },
}

enum Backend<'a> {
    Directory(&'a Path),
    /// A bucket, and a prefix in it.
    Bucket(&'a Arc<Bucket>, &'a str),
}

impl Storage {
    /// A directory on a file system.
    pub fn directory(path: PathBuf) -> Self {
        Self {
            address: Address::Local(path),
            bucket: None,
        }
    }

    /// Prepares access to an address. This does not use the network.
    pub fn new(address: Address, aws: &AwsSection, s3: &S3Section) -> Result<Self, AwsError> {
        let bucket = match &address {
            Address::Local(_) => None,
            Address::S3 { bucket, .. } => Some(Arc::new(Bucket::new(bucket, aws, s3)?)),
        };
        Ok(Self { address, bucket })
    }

    /// Like [`Self::new`], for the value of the configuration key `key`.
    pub fn from_setting(key: &str, value: &Path, aws: &AwsSection, s3: &S3Section) -> Result<Self, AwsError> {
        let address =
            Address::parse(value).map_err(|reason| AwsError::Setting(format!("{key}: {reason}")))?;
        Self::new(address, aws, s3)
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn is_bucket(&self) -> bool {
        self.bucket.is_some()
    }

    /// A file or subdirectory, which need not exist.
    pub fn child(&self, name: &str) -> Self {
        Self {
            address: self.address.join(name),
            bucket: self.bucket.clone(),
        }
    }

    /// Reads the credentials file, if this storage uses one. For `config check`.
    pub fn check_credentials_file(&self) -> Result<(), AwsError> {
        let bucket = self.bucket.as_ref();
        bucket.map_or(Ok(()), |bucket| bucket.credentials.check_file())
    }

    /// Lists the files and subdirectories. In a bucket, a prefix without objects is empty and not an error.
    pub fn list(&self) -> io::Result<Listing> {
        let mut listing = match self.backend() {
            Backend::Directory(path) => directory::list(path)?,
            Backend::Bucket(bucket, prefix) => bucket.list(prefix)?,
        };
        listing.files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        listing.directories.sort_unstable();
        Ok(listing)
    }

    /// The sorted names that end in `suffix`. Unlike [`Self::list`], it does not look at each file of a directory.
    pub fn names_ending_in(&self, suffix: &str) -> io::Result<Vec<String>> {
        let mut names = match self.backend() {
            Backend::Directory(path) => directory::names(path)?,
            Backend::Bucket(bucket, prefix) => {
                let files = bucket.list(prefix)?.files;
                files.into_iter().map(|file| file.name).collect()
            }
        };
        names.retain(|name| name.ends_with(suffix));
        names.sort_unstable();
        Ok(names)
    }

    /// Opens the file that this address names.
    pub fn open(&self) -> io::Result<StoredFile> {
        Ok(StoredFile(match self.backend() {
            Backend::Directory(path) => FileSource::Local(File::open(path)?),
            Backend::Bucket(bucket, key) => FileSource::S3(bucket.open(key)?),
        }))
    }

    /// Deletes the file that this address names, if it exists.
    pub fn delete(&self) -> io::Result<()> {
        let delete_result = match self.backend() {
            Backend::Directory(path) => fs::remove_file(path),
            Backend::Bucket(bucket, key) => bucket.delete(key),
        };
        match delete_result {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            delete_result => delete_result,
        }
    }

    /// Starts a file of about `approximate_bytes`. The name must be unique, because an existing file is replaced.
    pub fn begin(&self, name: &str, approximate_bytes: u64) -> io::Result<Upload> {
        Ok(Upload(match self.backend() {
            Backend::Directory(path) => UploadTarget::Local(NewFile::begin(path, name)?),
            Backend::Bucket(bucket, prefix) => {
                UploadTarget::S3(bucket.begin(&join_key(prefix, name), approximate_bytes)?)
            }
        }))
    }

    /// Starts a file that several writers may compete for. For a bucket it is held in memory, because only an upload in
    /// one request can be conditional.
    ///
    /// # Errors
    /// Also if the bucket ignores conditions, and would overwrite a file.
    pub fn draft(&self, name: &str) -> io::Result<Draft> {
        Ok(Draft(match self.backend() {
            Backend::Directory(path) => DraftTarget::Local(NewFile::begin(path, name)?),
            Backend::Bucket(bucket, prefix) => {
                bucket.check_conditional_writes(prefix)?;
                DraftTarget::S3 {
                    bucket: bucket.clone(),
                    key: join_key(prefix, name),
                    content: Vec::new(),
                }
            }
        }))
    }

    /// Creates this directory unless it exists. Its parent must exist.
    pub fn create_directory(&self) -> io::Result<()> {
        self.in_directory(directory::create)
    }

    /// Makes the names of the files durable, whichever process wrote them.
    pub fn sync(&self) -> io::Result<()> {
        self.in_directory(conclave_files::durable::sync_directory)
    }

    /// Removes the temporary files of writers that died. In a bucket, that is the job of a lifecycle rule.
    pub fn remove_abandoned(&self) -> io::Result<()> {
        self.in_directory(directory::remove_abandoned)
    }

    fn in_directory(&self, action: fn(&Path) -> io::Result<()>) -> io::Result<()> {
        match self.backend() {
            Backend::Directory(path) => action(path),
            Backend::Bucket(..) => Ok(()),
        }
    }

    fn backend(&self) -> Backend<'_> {
        match (&self.address, &self.bucket) {
            (Address::Local(path), _) => Backend::Directory(path),
            (Address::S3 { key, .. }, Some(bucket)) => Backend::Bucket(bucket, key),
            (Address::S3 { .. }, None) => unreachable!("`new` creates a client for an address in S3"),
        }
    }
}

impl StoredFile {
    /// The size and the modification time, which show whether a file has changed.
    pub fn stamp(&self) -> io::Result<(u64, SystemTime)> {
        match &self.0 {
            FileSource::Local(file) => {
                let metadata = file.metadata()?;
                Ok((metadata.len(), metadata.modified()?))
            }
            FileSource::S3(object) => Ok(object.stamp()),
        }
    }
}

impl From<File> for StoredFile {
    fn from(file: File) -> Self {
        Self(FileSource::Local(file))
    }
}

impl Read for StoredFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            FileSource::Local(file) => file.read(buffer),
            FileSource::S3(object) => object.read(buffer),
        }
    }
}

impl Seek for StoredFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        match &mut self.0 {
            FileSource::Local(file) => file.seek(to),
            FileSource::S3(object) => object.seek(to),
        }
    }
}

impl Upload {
    /// Appends bytes.
    pub fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.0 {
            UploadTarget::Local(file) => file.write_all(bytes),
            UploadTarget::S3(upload) => upload.write_all(bytes),
        }
    }

    /// Makes the file durable, and visible under its name.
    pub fn finish(self) -> io::Result<()> {
        match self.0 {
            UploadTarget::Local(file) => file.finish(),
            UploadTarget::S3(upload) => upload.finish(),
        }
    }
}

impl Draft {
    /// Reads what was written.
    pub fn read_back(&self) -> io::Result<Box<dyn Read + '_>> {
        Ok(match &self.0 {
            DraftTarget::Local(file) => Box::new(file.read_back()?),
            DraftTarget::S3 { content, .. } => Box::new(content.as_slice()),
        })
    }

    /// Stores the file durably, unless its name is taken or another writer is taking it. Returns whether it did. After a
    /// lost response, the name may have been taken by this very call.
    pub fn create_if_absent(self) -> io::Result<bool> {
        match self.0 {
            DraftTarget::Local(file) => file.finish_if_absent(),
            DraftTarget::S3 { bucket, key, content } => {
                let content = Bytes::from(content);
                if !bucket.create_if_absent(&key, content.clone())? {
                    return Ok(false);
                }
                let mut stored_content = Vec::with_capacity(content.len());
                let object = StoredFile(FileSource::S3(bucket.open(&key)?));
                object
                    .take(content.len() as u64 + 1)
                    .read_to_end(&mut stored_content)?;
                if stored_content[..] != content[..] {
                    return Err(io::Error::other(format!("{key} differs from what was uploaded")));
                }
                Ok(true)
            }
        }
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            DraftTarget::Local(file) => file.write_all(bytes)?,
            DraftTarget::S3 { content, .. } => content.extend_from_slice(bytes),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(storage: &Storage) -> Vec<String> {
        let files = storage.list().unwrap().files;
        files.into_iter().map(|file| file.name).collect()
    }

    #[test]
    fn a_file_appears_only_when_it_is_finished() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::directory(directory.path().to_owned());
        let mut dropped = storage.begin("dropped", 0).unwrap();
        dropped.write_all(b"half").unwrap();
        let mut finished_file = storage.begin("kept", 0).unwrap();
        finished_file.write_all(b"whole").unwrap();
        assert!(names(&storage).iter().all(|name| name.ends_with(".unfinished")));
        drop(dropped);
        finished_file.finish().unwrap();
        assert_eq!(names(&storage), ["kept"]);
    }

    #[test]
    fn an_existing_file_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::directory(directory.path().to_owned());
        for (content, is_created) in [("first", true), ("second", false)] {
            let mut draft = storage.draft("a").unwrap();
            draft.write_all(content.as_bytes()).unwrap();
            assert_eq!(io::read_to_string(draft.read_back().unwrap()).unwrap(), content);
            assert_eq!(draft.create_if_absent().unwrap(), is_created);
        }
        assert_eq!(
            io::read_to_string(storage.child("a").open().unwrap()).unwrap(),
            "first"
        );
        assert_eq!(names(&storage), ["a"]);
    }

    #[test]
    fn a_directory_is_created_but_not_its_parent() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::directory(directory.path().join("mount"));
        assert!(storage.child("backups").create_directory().is_err());
        for _ in 0..2 {
            storage.create_directory().unwrap();
        }
    }
}
