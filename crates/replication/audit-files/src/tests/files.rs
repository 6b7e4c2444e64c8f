//! Writing, verifying and deleting files.

use super::{ID, assert_corrupt, stored};
use crate::{AuditFile, FileCache, verify_file, write_file};
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc};

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

#[test]
fn a_file_gets_its_name_when_it_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    // More than is written between two syncs, in pieces that do not align with the buffer.
    let bytes: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    let record = write_file(directory, ID, |out| {
        bytes.chunks(300_001).try_for_each(|piece| out.write_all(piece))?;
        assert_eq!(names(directory), [ID.temporary_name()]);
        Ok(())
    });
    let record = record.unwrap();
    assert_eq!(names(directory), [ID.name()]);
    assert_eq!((record.id, record.size_bytes), (ID, 3_000_000));
    assert_eq!(record.blake3, *blake3::hash(&bytes).as_bytes());
    let path = directory.join(ID.name());
    assert!(fs::read(&path).unwrap() == bytes);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

    let mut read_bytes = 0;
    let mut count = |bytes: usize| {
        read_bytes += bytes;
        true
    };
    assert!(verify_file(directory, &record, &mut count).unwrap());
    assert_eq!(read_bytes, bytes.len());
    assert!(!verify_file(directory, &record, &mut |_| false).unwrap());
}

#[test]
fn a_failed_write_changes_nothing_and_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let first = write_file(directory, ID, |out| out.write_all(b"first")).unwrap();
    let failed = write_file(directory, ID, |out| {
        out.write_all(b"second")?;
        Err(io::ErrorKind::Interrupted.into())
    });
    assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::Interrupted);
    assert_eq!(names(directory), [ID.name()]);
    assert!(verify_file(directory, &first, &mut |_| true).unwrap());

    fs::write(directory.join(ID.temporary_name()), b"left behind by a crash").unwrap();
    let third = write_file(directory, ID, |out| out.write_all(b"third")).unwrap();
    assert_eq!(names(directory), [ID.name()]);
    assert!(verify_file(directory, &third, &mut |_| true).unwrap());
}

#[test]
fn a_changed_or_missing_file_is_corruption() {
    let directory = tempfile::tempdir().unwrap();
    let file = stored(directory.path(), b"abc");
    let verify = || verify_file(directory.path(), &file.record(), &mut |_| true);
    file.check_size().unwrap();
    fs::write(file.path(), b"abd").unwrap();
    assert_corrupt(verify(), "a changed byte");
    for bytes in ["ab", "abcd"] {
        fs::write(file.path(), bytes).unwrap();
        assert_corrupt(verify(), bytes);
        assert_corrupt(file.check_size(), bytes);
        assert_corrupt(file.read_exact_at(&mut [0], 0), bytes);
    }
    fs::remove_file(file.path()).unwrap();
    assert_corrupt(verify(), "a missing file");
    assert_corrupt(file.check_size(), "a missing file");
}

#[test]
fn only_a_retired_file_is_deleted_and_only_after_its_last_use() {
    let directory = tempfile::tempdir().unwrap();
    let record = stored(directory.path(), b"abc").record();
    let file = AuditFile::new(&FileCache::new(directory.path()), record);
    let reader = Arc::clone(&file);
    file.delete_when_unused();
    drop(file);
    let mut bytes = [0; 2];
    reader.read_exact_at(&mut bytes, 1).unwrap();
    assert_eq!(&bytes, b"bc");
    assert_corrupt(reader.read_exact_at(&mut bytes, 2), "a read past the end");
    drop(reader);
    assert!(names(directory.path()).is_empty());
}

#[test]
#[cfg(target_os = "linux")]
fn open_descriptors_are_bounded_and_closed_with_their_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().canonicalize().unwrap();
    let open_descriptors = || {
        let links = fs::read_dir("/proc/self/fd").unwrap().flatten();
        links
            .filter(|link| fs::read_link(link.path()).is_ok_and(|target| target.starts_with(&path)))
            .count()
    };
    let (cache, record) = (FileCache::new(&path), stored(&path, b"abc").record());
    let files: Vec<_> = (0..200).map(|_| AuditFile::new(&cache, record)).collect();
    for file in files.iter().chain(&files) {
        file.read_exact_at(&mut [0], 0).unwrap();
    }
    assert_eq!(open_descriptors(), 128);
    drop(files);
    assert_eq!(open_descriptors(), 0);
}
