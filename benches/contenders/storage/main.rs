//! Compares our write-ahead log with embedded stores on three tasks: committing one record, committing a hundred
//! records, and recovering a million records.
//!
//! ```console
//! $ cargo run --release --manifest-path benches/contenders/Cargo.toml --target-dir target/contenders --example storage
//! ```
//!
//! Every commit is durable when it returns. The stores are created in `TMPDIR`, which should be on a real disk.

use std::path::Path;
use std::time::{Duration, Instant};

use fjall::{KeyspaceCreateOptions, PersistMode};
use gossip_gloomers::storage::{Batch, Storage};
use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};

/// A record about the size of one logged operation.
const RECORD: [u8; 100] = [b'x'; 100];
const SMALL_COMMITS: u64 = 2_000;
const LARGE_COMMITS: u64 = 10_000;
const PER_COMMIT: u64 = 100;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// The number and the total length of the records in a store.
#[derive(Debug, PartialEq)]
struct RecordTotals {
    count: u64,
    bytes: usize,
}

/// A store of records with consecutive indices.
trait Store: Sized {
    const NAME: &'static str;
    fn open(folder: &Path) -> Outcome<Self>;
    /// Durably appends `count` records, starting at index `first`.
    fn commit(&mut self, first: u64, count: u64) -> Outcome<()>;
    /// Reads all records in `folder`, and returns their count and total length.
    fn recover(folder: &Path) -> Outcome<RecordTotals>;
}

struct Ours(Storage);

impl Store for Ours {
    const NAME: &'static str = "gossip_gloomers::storage";

    fn open(folder: &Path) -> Outcome<Self> {
        Ok(Self(Storage::open(folder)?.0))
    }

    fn commit(&mut self, _: u64, count: u64) -> Outcome<()> {
        let mut batch = Batch::default();
        (0..count).for_each(|_| batch.push(&RECORD));
        Ok(self.0.commit(&mut batch)?)
    }

    fn recover(folder: &Path) -> Outcome<RecordTotals> {
        let (_, stored) = Storage::open(folder)?;
        let mut count = 0;
        let mut bytes = 0;
        for record in stored.records() {
            count += 1;
            bytes += record.len();
        }
        Ok(RecordTotals { count, bytes })
    }
}

struct Redb(redb::Database);

const TABLE: TableDefinition<u64, &[u8]> = TableDefinition::new("records");

impl Store for Redb {
    const NAME: &'static str = "redb";

    fn open(folder: &Path) -> Outcome<Self> {
        Ok(Self(redb::Database::create(folder.join("redb"))?))
    }

    fn commit(&mut self, first: u64, count: u64) -> Outcome<()> {
        let transaction = self.0.begin_write()?;
        {
            let mut table = transaction.open_table(TABLE)?;
            for number in first..first + count {
                table.insert(number, RECORD.as_slice())?;
            }
        }
        Ok(transaction.commit()?)
    }

    fn recover(folder: &Path) -> Outcome<RecordTotals> {
        let database = redb::Database::open(folder.join("redb"))?;
        let transaction = database.begin_read()?;
        let mut count = 0;
        let mut bytes = 0;
        for record in transaction.open_table(TABLE)?.iter()? {
            count += 1;
            bytes += record?.1.value().len();
        }
        Ok(RecordTotals { count, bytes })
    }
}

struct Fjall(fjall::Database, fjall::Keyspace);

impl Store for Fjall {
    const NAME: &'static str = "fjall";

    fn open(folder: &Path) -> Outcome<Self> {
        let database = fjall::Database::builder(folder).open()?;
        let records = database.keyspace("records", KeyspaceCreateOptions::default)?;
        Ok(Self(database, records))
    }

    fn commit(&mut self, first: u64, count: u64) -> Outcome<()> {
        let mut batch = self.0.batch();
        for number in first..first + count {
            batch.insert(&self.1, number.to_be_bytes(), RECORD.as_slice());
        }
        batch.commit()?;
        Ok(self.0.persist(PersistMode::SyncData)?)
    }

    fn recover(folder: &Path) -> Outcome<RecordTotals> {
        let Self(_database, records) = Self::open(folder)?;
        let mut count = 0;
        let mut bytes = 0;
        for record in records.iter() {
            count += 1;
            bytes += record.value()?.len();
        }
        Ok(RecordTotals { count, bytes })
    }
}

/// Returns the result of `work`, and how long it took.
#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn timed<T>(work: impl FnOnce() -> Outcome<T>) -> Outcome<(T, Duration)> {
    let start = Instant::now();
    let result = work()?;
    Ok((result, start.elapsed()))
}

/// Calls `commit` with each number below `count`, and returns the mean time of a call in microseconds.
fn time_commits(count: u64, commit: impl FnMut(u64) -> Outcome<()>) -> Outcome<f64> {
    let ((), elapsed) = timed(|| (0..count).try_for_each(commit))?;
    Ok(elapsed.as_secs_f64() * 1e6 / f64::from(u32::try_from(count)?))
}

/// Times the three tasks on a new store, and prints its row of the table.
fn measure<S: Store>() -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let mut store = S::open(folder.path())?;
    let small_us = time_commits(SMALL_COMMITS, |number| store.commit(number, 1))?;
    let large_us = time_commits(LARGE_COMMITS, |number| store.commit(SMALL_COMMITS + number * PER_COMMIT, PER_COMMIT))?;
    drop(store);

    let (found, recovery) = timed(|| S::recover(folder.path()))?;
    let count = SMALL_COMMITS + LARGE_COMMITS * PER_COMMIT;
    let bytes = usize::try_from(count)? * RECORD.len();
    assert_eq!(found, RecordTotals { count, bytes });

    println!("| {} | {small_us:.0} | {large_us:.0} | {:.2} |", S::NAME, recovery.as_secs_f64());
    Ok(())
}

fn main() -> Outcome<()> {
    println!("| store | one record, us | {PER_COMMIT} records, us | recovery of a million, s |\n|---|--:|--:|--:|");
    measure::<Ours>()?;
    measure::<Redb>()?;
    measure::<Fjall>()
}
