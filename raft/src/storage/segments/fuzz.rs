//! Fuzz test for segment files: arbitrary records in valid frames, followed by arbitrary bytes.

use super::{
    content::SegmentIndex,
    frame::{Frame, HEADER_BYTES, Record},
    recovery::Frames,
};
use crate::storage::log_store::entry_key;
use bytes::Bytes;
use conclave_fuzz::{explore, in_bounded_memory};

/// In the input, each frame starts with one byte for the length of its records and one for `synced_bytes`.
#[test]
fn segment_files() {
    let records = |records: &[Record<'_>]| {
        Frame::of(records).expect("a seed is short").bytes()[HEADER_BYTES..].to_vec()
    };
    let frame = |synced_bytes: u8, records: Vec<u8>| {
        let length = u8::try_from(records.len()).expect("a seed is short");
        [vec![length, synced_bytes], records].concat()
    };
    let (first, second) = (entry_key(7), entry_key(8));
    let entry = |key, value| Record::Put { key, value };
    let head = frame(0, records(&[Record::Oldest(1), entry(b"vote", &[1, 5])]));
    let entries = frame(0, records(&[entry(&first, b"a"), entry(&second, b"bc")]));
    let purge = frame(
        60,
        records(&[Record::Delete {
            from: &entry_key(0),
            to: &second,
        }]),
    );
    let end = frame(60, records(&[Record::End]));
    let seeds = [
        head.clone(),
        [&head[..], &entries, &purge, &end].concat(),
        [&head[..], &entries, &[0, 0, 7, 7, 7]].concat(),
        [&head[..], &entries[..9]].concat(),
    ];
    explore!("segment_files", seeds, |input: &[u8]| {
        let mut file = Vec::new();
        let mut rest = input;
        while let [length, synced, after @ ..] = rest
            && *length > 0
        {
            let (records, after) = after.split_at(usize::from(*length).min(after.len()));
            let mut frame = Frame::of(&[]).expect("it is empty");
            frame.add_unchecked(records);
            let at = u32::try_from(file.len()).expect("an input is short");
            frame
                .write_header(1, 1, at, (*synced).into())
                .expect("an input is short");
            file.extend_from_slice(frame.bytes());
            rest = after;
        }
        file.extend_from_slice(rest);
        let mut content = SegmentIndex::default();
        let read = in_bounded_memory(file.len(), || Frames::read(1, 1, &file, &mut content));
        let all = Bytes::new()..Bytes::from_static(&[0xff; 20]);
        for place in content.within(&all).locations {
            assert!(place.offset as usize + place.bytes as usize <= file.len());
        }
        match read {
            Ok(frames) => {
                // After truncation the file is intact and has the same frames.
                let left = Frames::read(1, 1, &file[..frames.end as usize], &mut SegmentIndex::default());
                assert!(left.is_ok_and(|left| left.end == frames.end && !left.is_torn));
            }
            Err(at) => assert!(at <= file.len()),
        }
    });
}
