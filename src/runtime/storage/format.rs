//! The on-disk format of the log. Each batch has its own checksum, so it is recovered either completely or not at all.
//!
//! A batch consists of a header and length-prefixed records. The header contains a marker, the total length of the
//! records, a sequence number and a checksum. All numbers are little-endian. The checksum also covers the file's salt,
//! a random number in the file header, so the contents of a record cannot be mistaken for a batch. Every segment except
//! the last ends with an empty batch, called the seal.

use std::ops::Range;

use memchr::memmem;

/// The magic bytes at the start of each file, which identify the file type and the format version.
pub(super) const LOG_HEADER: [u8; 8] = *b"GGlog\0\0\x02";
pub(super) const SNAPSHOT_HEADER: [u8; 8] = *b"GGsnap\0\x02";

/// The magic bytes of a version 1 log, in which the salt has no checksum. Such logs are read-only and have no seal.
const VERSION_1: [u8; 8] = *b"GGlog\0\0\x01";
const VERSION_1_START: usize = LOG_SALT.end;

/// The positions of the fields in a log's header.
const LOG_MAGIC: Range<usize> = 0..8;
const LOG_SALT: Range<usize> = 8..16;
const LOG_CHECKSUM: Range<usize> = 16..20;

/// Length of a log's header: [`LOG_HEADER`], the salt, and a checksum of both.
pub(super) const LOG_START: usize = LOG_CHECKSUM.end;

/// The marker at the start of every batch.
const BATCH_MARKER: [u8; 4] = [0xd7, b'G', b'G', 0xb5];

/// The positions of the fields in a batch header.
const MARKER_FIELD: Range<usize> = 0..4;
const LENGTH_FIELD: Range<usize> = 4..8;
const SEQUENCE_FIELD: Range<usize> = 8..16;
const CHECKSUM_FIELD: Range<usize> = 16..20;

/// Length of a batch header, in bytes.
pub(super) const BATCH_HEADER_LEN: usize = CHECKSUM_FIELD.end;

/// The sequence number of the first batch of a new log.
pub(super) const FIRST_SEQUENCE: u64 = 1;

/// Maximum total size of the records in one batch, in bytes.
pub const MAX_BATCH: usize = 1 << 30;

/// The records of a batch, each prefixed with its length.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Records {
    pub(super) bytes: Vec<u8>,
}

impl Records {
    /// Appends a record.
    pub(super) fn push(&mut self, record: &[u8]) {
        let length = u32::try_from(record.len()).expect("a record must be shorter than 4 GiB");
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(record);
    }
}

/// Iterates over length-prefixed records.
pub(super) fn records(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some(record)
    })
}

/// Returns whether `bytes` consists entirely of complete length-prefixed records.
pub(super) fn is_well_formed(bytes: &[u8]) -> bool {
    records(bytes).map(|record| size_of::<u32>() + record.len()).sum::<usize>() == bytes.len()
}

/// Builds the header for a batch of `records` in a file with the given salt.
pub(super) fn batch_header(salt: u64, sequence: u64, records: &[u8]) -> [u8; BATCH_HEADER_LEN] {
    let length = u32::try_from(records.len()).expect("a batch is at most MAX_BATCH bytes");
    let mut header = [0; BATCH_HEADER_LEN];
    header[MARKER_FIELD].copy_from_slice(&BATCH_MARKER);
    header[LENGTH_FIELD].copy_from_slice(&length.to_le_bytes());
    header[SEQUENCE_FIELD].copy_from_slice(&sequence.to_le_bytes());

    let checksum = batch_checksum(salt, &header, records);
    header[CHECKSUM_FIELD].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// Returns the checksum of the file's salt, and of a batch's length, sequence number and records.
fn batch_checksum(salt: u64, header: &[u8; BATCH_HEADER_LEN], records: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&salt.to_le_bytes());
    hasher.update(&header[LENGTH_FIELD.start..SEQUENCE_FIELD.end]);
    hasher.update(records);
    hasher.finalize()
}

/// A batch with a valid checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ValidBatch {
    sequence: u64,
    /// The position of the batch's records in the file.
    records: Range<usize>,
}

/// Parses the batch at `offset`. Returns `None` if it is incomplete or its checksum does not match.
fn batch_at(bytes: &[u8], salt: u64, offset: usize) -> Option<ValidBatch> {
    let (header, rest) = bytes.get(offset..)?.split_first_chunk::<BATCH_HEADER_LEN>()?;
    if header[MARKER_FIELD] != BATCH_MARKER {
        return None;
    }
    let length = u32::from_le_bytes(header[LENGTH_FIELD].try_into().expect("four bytes"));
    let sequence = u64::from_le_bytes(header[SEQUENCE_FIELD].try_into().expect("eight bytes"));
    let checksum = u32::from_le_bytes(header[CHECKSUM_FIELD].try_into().expect("four bytes"));

    let records = rest.get(..length as usize)?;
    if batch_checksum(salt, header, records) != checksum {
        return None;
    }

    let start = offset + BATCH_HEADER_LEN;
    Some(ValidBatch { sequence, records: start..start + records.len() })
}

/// The state of the end of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SegmentEnd {
    /// The last batch is followed only by preallocated zeros.
    Clean,
    /// The segment ends with a seal, so the log continues in another file.
    Sealed,
    /// The process or the machine crashed while writing the last batch. No sent message depends on that batch.
    Torn,
}

/// The result of reading a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Contents {
    /// The position of each batch's records in the file, in order.
    pub(super) records: Vec<Range<usize>>,
    /// The sequence number of the next batch.
    pub(super) next_sequence: u64,
    /// Length of the valid prefix of the file.
    pub(super) length: usize,
    pub(super) end: SegmentEnd,
}

/// Builds the header of a log file.
pub(super) fn log_header(salt: u64) -> [u8; LOG_START] {
    let mut header = [0; LOG_START];
    header[LOG_MAGIC].copy_from_slice(&LOG_HEADER);
    header[LOG_SALT].copy_from_slice(&salt.to_le_bytes());

    let checksum = crc32fast::hash(&header[..LOG_CHECKSUM.start]);
    header[LOG_CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// The decoded header of a log file.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogHeader {
    pub(super) salt: u64,
    /// Length of the header, which is the offset of the first batch.
    length: usize,
}

impl LogHeader {
    /// Returns a header in the current format.
    pub(super) const fn new(salt: u64) -> Self {
        Self { salt, length: LOG_START }
    }

    /// Parses the header at the start of a log file. Returns `None` if it is incomplete or invalid.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let salt = u64::from_le_bytes(bytes.get(LOG_SALT)?.try_into().expect("eight bytes"));
        if bytes.starts_with(&VERSION_1) {
            return Some(Self { salt, length: VERSION_1_START });
        }

        // Building the header again verifies both the magic bytes and the checksum.
        if bytes.starts_with(&log_header(salt)) { Some(Self::new(salt)) } else { None }
    }

    pub(super) const fn is_version_1(self) -> bool {
        self.length == VERSION_1_START
    }
}

/// Returns the file's format version if the file has the same type as `header` but a newer version.
pub(super) fn newer_version(bytes: &[u8], header: [u8; 8]) -> Option<u8> {
    let [file_type @ .., supported_version] = header;
    let version = *bytes.strip_prefix(&file_type)?.first()?;
    if version > supported_version { Some(version) } else { None }
}

/// Reads the batches of a log file. The first batch must have the sequence number `first_sequence`.
///
/// A batch is written only after the previous one is durable. Invalid bytes are therefore a torn write if no valid
/// batch follows them, and corruption otherwise.
///
/// # Errors
/// Returns the offset of the corruption.
pub(super) fn read(bytes: &[u8], header: LogHeader, first_sequence: u64) -> Result<Contents, usize> {
    let mut records = Vec::new();
    let mut offset = header.length;
    let mut next_sequence = first_sequence;
    while let Some(batch) = batch_at(bytes, header.salt, offset)
        && batch.sequence == next_sequence
    {
        let is_seal = batch.records.is_empty();
        if is_seal {
            return Ok(Contents { records, next_sequence, length: offset, end: SegmentEnd::Sealed });
        }
        offset = batch.records.end;
        records.push(batch.records);
        next_sequence += 1;
    }

    // The search includes `offset` itself, because a valid batch that skips a sequence number is also corruption.
    let rest = &bytes[offset..];
    let has_later_batch = memmem::find_iter(rest, &BATCH_MARKER)
        .filter_map(|marker_offset| batch_at(rest, header.salt, marker_offset))
        .any(|batch| batch.sequence >= next_sequence);
    if has_later_batch {
        return Err(offset);
    }

    let is_only_preallocated = rest.iter().all(|byte| *byte == 0);
    let end = if is_only_preallocated { SegmentEnd::Clean } else { SegmentEnd::Torn };
    Ok(Contents { records, next_sequence, length: offset, end })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SALT: u64 = 0x0123_4567_89ab_cdef;

    /// Encodes a log that contains the given batches, starting at sequence number 7.
    fn log(batches: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let mut bytes = log_header(SALT).to_vec();
        for (sequence, batch) in (7..).zip(batches) {
            let mut encoded = Records::default();
            for record in batch {
                encoded.push(record);
            }
            bytes.extend(batch_header(SALT, sequence, &encoded.bytes));
            bytes.extend(encoded.bytes);
        }
        bytes
    }

    fn all(bytes: &[u8], contents: &Contents) -> Vec<Vec<u8>> {
        contents.records.iter().flat_map(|range| records(&bytes[range.clone()])).map(<[u8]>::to_vec).collect()
    }

    /// Generates at least `min_count` batches.
    fn batches(min_count: usize) -> impl Strategy<Value = Vec<Vec<Vec<u8>>>> {
        let record = prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..40),
            // A record may contain a valid batch from a file with a different salt.
            Just(batch_header(0, 9, b"").to_vec()),
        ];
        proptest::collection::vec(proptest::collection::vec(record, 1..4), min_count..6)
    }

    proptest! {
        #[test]
        fn batches_round_trip(batches in batches(1)) {
            let bytes = log(&batches);
            let contents = read(&bytes, LogHeader::new(SALT), 7).expect("undamaged");
            prop_assert_eq!(all(&bytes, &contents), batches.concat());
            prop_assert_eq!((contents.next_sequence, contents.end), (7 + batches.len() as u64, SegmentEnd::Clean));
        }

        #[test]
        fn a_torn_end_loses_the_last_batch_and_nothing_else(batches in batches(1), cut: prop::sample::Index) {
            let (bytes, before) = (log(&batches), log(&batches[..batches.len() - 1]));
            let length = before.len() + cut.index(bytes.len() - before.len());
            let contents = read(&bytes[..length], LogHeader::new(SALT), 7).expect("torn");
            prop_assert_eq!(all(&bytes, &contents), batches[..batches.len() - 1].concat());
            prop_assert_eq!(contents.length, before.len());
            prop_assert_eq!(contents.end == SegmentEnd::Clean, length == before.len());
            let preallocated = [&bytes[..length], &[0; 200]].concat();
            let found = read(&preallocated, LogHeader::new(SALT), 7).expect("torn");
            // If only zeros were cut off, the preallocated space restores them.
            let whole = bytes[length..].iter().all(|byte| *byte == 0);
            let expected = if whole { (bytes.len(), SegmentEnd::Clean) } else { (before.len(), contents.end) };
            prop_assert_eq!((found.length, found.end), expected);
        }

        #[test]
        fn a_damaged_byte_before_the_last_batch_is_detected(
            batches in batches(2), at: prop::sample::Index, flip in 1..=255_u8,
        ) {
            let (mut bytes, before) = (log(&batches), log(&batches[..batches.len() - 1]));
            let damaged = LOG_START + at.index(before.len() - LOG_START);
            bytes[damaged] ^= flip;
            let offset = read(&bytes, LogHeader::new(SALT), 7).expect_err("damaged");
            prop_assert!(offset <= damaged);
        }

        #[test]
        fn a_damaged_last_batch_is_treated_as_torn(batches in batches(1), at: prop::sample::Index, flip in 1..=255_u8) {
            let (mut bytes, before) = (log(&batches), log(&batches[..batches.len() - 1]));
            let damaged = before.len() + at.index(bytes.len() - before.len());
            bytes[damaged] ^= flip;
            let contents = read(&bytes, LogHeader::new(SALT), 7).expect("nothing follows it");
            prop_assert_eq!((contents.length, contents.end), (before.len(), SegmentEnd::Torn));
        }
    }
}
