//! Writes `store/index.html`, which lists the stored runs, newest first, with their verdicts, programs and reports.
//!
//! The page is static and needs no server. Each run writes its row to `index.json` in its own folder, then takes a lock
//! and regenerates the page from all folders. The lock ensures that no run is missed when two finish at once.

use std::fmt::{self, Display, Write as _};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::str::FromStr;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::judge::metrics::Metrics;
use gossip_gloomers_simulator::judge::{Assessment, Results};
use gossip_gloomers_simulator::runner::TestConfig;
use serde::{Deserialize, Serialize};
use tz::UtcDateTime;

use super::{ERROR, NANOS_PER_MILLI};
use crate::report::entries::lock_if_supported;
use crate::report::escape::Escaped;
use crate::report::{Run, describe_tested};

/// The maximum number of runs in the list; the newest are kept.
const MAX_RUNS: usize = 500;

const NANOS_PER_MINUTE: i128 = 60_000_000_000;

/// The part of [`HEAD`] by which the page of any release is recognized.
const TITLE: &str = "<title>gloomers: runs</title>";

/// The file in a run's folder that holds its row.
pub(super) const ROW: &str = "index.json";

/// The texts that stand in place of a verdict.
const CRASHED: &str = "crashed";
const NOT_STARTED: &str = "did not start";
const NOT_FINISHED: &str = "not finished";
const INTERRUPTED: &str = "interrupted";
/// The word for the verdict of an interrupted test, which says too little by itself.
const NO_VERDICT: &str = "none";
/// The text that releases up to 0.1.4 stored for a crash.
const EARLIER_CRASHED: &str = "no verdict";

/// The data that the index shows for one run, apart from its name.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IndexRow {
    /// The verdict as one word, or the reason why there is none.
    verdict: String,
    /// The program that was tested. Releases up to 0.1.4 stored neither the program nor the challenge.
    tested: Option<String>,
    challenge: Option<String>,
    seed: u64,
    /// The numbers of operations that succeeded, failed, and are indeterminate.
    operations: Option<[usize; 3]>,
    metrics: Metrics,
}

impl IndexRow {
    pub(super) fn of(run: &Run<'_>) -> Self {
        let counts = |results: &Results| {
            let total = results.stats.total;
            [total.ok, total.fail, total.info]
        };
        Self {
            verdict: run.assessment.map_or(CRASHED, Assessment::word).to_owned(),
            tested: Some(describe_tested(run.config)),
            challenge: run.challenge.map(str::to_owned),
            seed: run.config.seed,
            operations: run.results().map(counts),
            metrics: run.results().map_or_default(Metrics::of),
        }
    }

    /// Returns the row of a test that did not start.
    pub(super) fn of_error(config: &TestConfig, challenge: Option<&str>) -> Self {
        Self { verdict: NOT_STARTED.to_owned(), ..Self::of_unfinished(config, challenge) }
    }

    /// Returns the row of a test that is running, which remains if `gloomers` is killed.
    pub(super) fn of_unfinished(config: &TestConfig, challenge: Option<&str>) -> Self {
        Self {
            verdict: NOT_FINISHED.to_owned(),
            tested: Some(describe_tested(config)),
            challenge: challenge.map(str::to_owned),
            seed: config.seed,
            operations: None,
            metrics: Metrics::default(),
        }
    }

    /// Reads the row of the run in `folder`. Returns `None` if the file is missing or malformed.
    fn read(folder: &Path) -> Option<Self> {
        let json = fs::read(folder.join(ROW)).ok()?;
        serde_json::from_slice(&json).ok()
    }
}

/// A run in the store.
struct IndexEntry {
    workload: String,
    /// The name of the run's folder.
    name: String,
    start_ns: i128,
}

/// Regenerates the page atomically, using a temporary file in the run's `folder`.
pub(super) fn update(root: &Path, folder: &Path) -> io::Result<()> {
    // On a file system without locks, one of two simultaneous runs may be missing from the page until the next run.
    let root_handle = File::open(root)?;
    lock_if_supported(&root_handle);

    let index = root.join("index.html");
    if is_foreign(&index) {
        return Err(io::Error::other("gloomers did not write this page, so it is kept; choose another --store"));
    }
    let temporary = folder.join(".index.html");
    let html = page(root)?;
    fs::write(&temporary, html)?;
    fs::rename(&temporary, index)
}

/// Returns whether `index` is a page of the user's, which it may be in a folder that `--store` names. An empty or
/// unreadable file does not count.
fn is_foreign(index: &Path) -> bool {
    if !index.is_file() {
        return false;
    }
    let Ok(text) = fs::read(index) else { return false };
    let has_our_title = memchr::memmem::find(&text, TITLE.as_bytes()).is_some();
    !text.is_empty() && !has_our_title
}

/// Returns the runs in the store, newest first. Ties are ordered by workload and name.
fn stored_runs(root: &Path) -> io::Result<Vec<IndexEntry>> {
    let mut entries = Vec::new();
    for workload in folders(root)? {
        // The store may share its folder with others that cannot be read.
        for name in folders(&root.join(&workload)).unwrap_or_default() {
            if let Some(start_ns) = parse_start(&name) {
                entries.push(IndexEntry { workload: workload.clone(), name, start_ns });
            }
        }
    }
    entries.sort_unstable_by(|a, b| {
        b.start_ns.cmp(&a.start_ns).then(a.workload.cmp(&b.workload)).then(a.name.cmp(&b.name))
    });
    Ok(entries)
}

/// Formats the page for the store at `root`.
fn page(root: &Path) -> io::Result<String> {
    let entries = stored_runs(root)?;
    let mut page = String::new();
    write_page(&mut page, root, &entries).expect("writing to a String cannot fail");
    Ok(page)
}

/// Appends the HTML document that lists the `entries`, which are ordered newest first.
fn write_page(page: &mut String, root: &Path, entries: &[IndexEntry]) -> fmt::Result {
    page.push_str(HEAD);
    if entries.len() > MAX_RUNS {
        writeln!(page, "<p>Showing the newest {MAX_RUNS} of {} runs.</p>", entries.len())?;
    }
    page.push_str(TABLE);
    for entry in entries.iter().take(MAX_RUNS) {
        write_row(page, root, entry)?;
    }
    writeln!(page, "</tbody></table></div></body></html>")
}

/// Appends the table row of a run. The verdict comes first, so that a narrow window shows it. It links to the report,
/// or else to the error that kept the test from running.
fn write_row(page: &mut String, root: &Path, IndexEntry { workload, name, .. }: &IndexEntry) -> fmt::Result {
    let folder = root.join(workload).join(name);
    let row = IndexRow::read(&folder);
    let link = format!("./{}/{}/", Encoded(workload), Encoded(name));
    let report = ["report.html", ERROR].into_iter().find(|file| folder.join(file).exists()).unwrap_or_default();

    let verdict = match &row {
        Some(row) if row.verdict == NO_VERDICT => INTERRUPTED,
        Some(row) => row.verdict.as_str(),
        // Releases up to 0.1.4 stored no row for a failed start.
        None if report == ERROR => NOT_STARTED,
        None => NOT_FINISHED,
    };
    let class = if matches!(verdict, CRASHED | EARLIER_CRASHED | NOT_STARTED) { "invalid" } else { verdict };
    write!(page, "<tr><td class=\"{}\"><a href=\"{link}{report}\">{}</a></td>", Escaped(class), Escaped(verdict))?;

    let tested = row.as_ref().and_then(|row| row.tested.as_deref()).unwrap_or_default();
    let challenge = row.as_ref().and_then(|row| row.challenge.as_deref()).unwrap_or_default();
    write!(page, "<td class=\"tested\">{}</td><td>{}</td>", Escaped(&one_line(tested)), Escaped(challenge))?;
    write!(page, "<td>{}</td><td><a href=\"{link}{report}\">{}</a></td>", Escaped(workload), Escaped(name))?;
    write_figures(page, row.as_ref())?;
    writeln!(page, "<td><a href=\"{link}\">files</a></td></tr>")
}

/// Appends the cells for the operation counts, the metrics and the seed. A missing figure gets an empty cell.
fn write_figures(page: &mut String, row: Option<&IndexRow>) -> fmt::Result {
    let [ok, fail, info] = match row.and_then(|row| row.operations) {
        Some(counts) => counts.map(Some),
        None => [None; 3],
    };
    write!(page, "{}{}{}", Cell(ok), Cell(fail), Cell(info))?;

    let Metrics { msgs_per_op, median_ms, max_ms } = row.map_or_default(|row| row.metrics);
    write!(page, "{}{}{}", Cell(msgs_per_op), Cell(median_ms), Cell(max_ms))?;
    write!(page, "{}", Cell(row.map(|row| row.seed)))
}

/// A table cell with a number, empty if there is none.
struct Cell<T>(Option<T>);

impl<T: Display> Display for Cell<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(number) => write!(f, "<td class=\"figure\">{number}</td>"),
            None => f.write_str("<td></td>"),
        }
    }
}

/// Displays a percent-encoded URL segment. Only ASCII letters, digits, `-`, `.` and `_` are left unencoded.
struct Encoded<'a>(&'a str);

impl Display for Encoded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.bytes().try_for_each(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' => f.write_char(char::from(byte)),
            _ => write!(f, "%{byte:02X}"),
        })
    }
}

/// Parses the name of a run's folder, such as `20251122T190605.042+0100`, into nanoseconds since the Unix epoch.
/// Returns `None` for any other name.
fn parse_start(name: &str) -> Option<i128> {
    let (year, rest) = split_digits(name, 4)?;
    let (month, rest) = split_digits(rest, 2)?;
    let (day, rest) = split_digits(rest, 2)?;
    let (hour, rest) = split_digits(rest.strip_prefix('T')?, 2)?;
    let (minute, rest) = split_digits(rest, 2)?;
    let (second, rest) = split_digits(rest, 2)?;
    let (ms, offset) = split_digits::<u32>(rest.strip_prefix('.')?, 3)?;

    let local = UtcDateTime::new(year, month, day, hour, minute, second, ms * NANOS_PER_MILLI).ok()?;
    Some(local.total_nanoseconds() - parse_offset_minutes(offset)? * NANOS_PER_MINUTE)
}

/// Parses an offset from UTC, such as `-0330`.
fn parse_offset_minutes(offset: &str) -> Option<i128> {
    let (sign, digits) = match offset.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, rest) = split_digits::<i128>(digits, 2)?;
    let (minutes, rest) = split_digits::<i128>(rest, 2)?;
    if rest.is_empty() { Some(sign * (hours * 60 + minutes)) } else { None }
}

/// Parses exactly `count` digits at the start of `text`. Returns the number and the remaining text.
fn split_digits<T: FromStr>(text: &str, count: usize) -> Option<(T, &str)> {
    let (digits, rest) = text.split_at_checked(count)?;
    // `parse` alone would accept a sign.
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((digits.parse().ok()?, rest))
}

/// Returns the names of the subfolders of `folder`, excluding symbolic links.
fn folders(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // The store only creates UTF-8 names, so other names can be skipped.
        if entry.file_type()?.is_dir()
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    Ok(names)
}

const HEAD: &str = "\
<!DOCTYPE html>
<html lang=\"en\"><head><meta charset=\"utf-8\"><title>gloomers: runs</title>\
<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'; img-src data:\">\
<link rel=\"icon\" href=\"data:,\"><style>\
:root{color-scheme:light dark;--paper:#f6f7f9;--ink:#1b2430;--soft:#5c6878;--line:#dfe3e9;--link:#2463c5;\
--good:#197a3e;--bad:#c02637;--doubt:#8f5f00}\
@media(prefers-color-scheme:dark){:root{--paper:#12161c;--ink:#e4e9f0;--soft:#98a4b3;--line:#303946;--link:#7fb0ff;\
--good:#58c983;--bad:#ff7b86;--doubt:#e3b341}}\
body{margin:0 auto;padding:1rem;max-width:90rem;background:var(--paper);color:var(--ink);\
font:14px/1.5 system-ui,sans-serif}.wide{overflow-x:auto}a{color:var(--link)}table{border-collapse:collapse;width:100%}\
th,td{text-align:left;padding:.3rem .6rem .3rem 0;border-bottom:1px solid var(--line);\
font-variant-numeric:tabular-nums}th{color:var(--soft);font-weight:400}.figure{text-align:right}\
td{white-space:nowrap}td:first-child a{color:inherit}\
.tested{white-space:normal;overflow-wrap:break-word;max-width:28rem}\
.valid{color:var(--good)}.invalid{color:var(--bad)}
.unknown,.stalled,.flooded,.inconclusive{color:var(--doubt)}</style></head><body><h1>Runs</h1>
";

const TABLE: &str = "\
<div class=\"wide\"><table><thead><tr>\
<th scope=\"col\">verdict</th><th scope=\"col\">tested</th><th scope=\"col\">challenge</th>\
<th scope=\"col\">workload</th><th scope=\"col\">run</th>\
<th scope=\"col\" class=\"figure\">ok</th><th scope=\"col\" class=\"figure\">failed</th>\
<th scope=\"col\" class=\"figure\">indeterminate</th><th scope=\"col\" class=\"figure\">messages per operation</th>\
<th scope=\"col\" class=\"figure\">median stable latency (ms)</th>\
<th scope=\"col\" class=\"figure\">max stable latency (ms)</th>\
<th scope=\"col\" class=\"figure\">seed</th><th></th></tr></thead><tbody>
";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Creates a run's folder, including its index row if the run has a verdict.
    fn make(root: &Path, run: &str, verdict: Option<&str>) {
        let folder = root.join(run);
        fs::create_dir_all(&folder).expect("created");
        if let Some(verdict) = verdict {
            let metrics = Metrics { msgs_per_op: Some(1.25), median_ms: Some(7.0), max_ms: None };
            // These are the fields that every release has stored.
            let row = json!({ "verdict": verdict, "seed": u64::MAX, "operations": [10, 2, 3], "metrics": metrics });
            fs::write(folder.join(ROW), row.to_string()).expect("written");
            fs::write(folder.join("report.html"), "").expect("written");
        }
    }

    fn rows(page: &str) -> Vec<&str> {
        page.lines().filter(|line| line.starts_with("<tr>")).collect()
    }

    #[test]
    fn runs_are_listed_newest_first_with_their_verdicts_and_metrics() {
        let root = tempfile::tempdir().expect("a folder");
        // 17:00 at UTC-5 is later than 21:00 at UTC+1.
        make(root.path(), "echo/20260101T170000.000-0500", Some("valid"));
        make(root.path(), "g-set/20260101T200000.000+0100", Some("invalid"));
        make(root.path(), "g-set/20260101T210000.000+0100", None);
        for none in ["<b>", "20260101T170000.000<0500", "20260101T170000.000-05000", "+0260101T170000.000-0500"] {
            make(root.path(), &format!("g-set/{none}"), Some("valid"));
        }
        let page = page(root.path()).expect("a page");
        let rows = rows(&page);
        assert_eq!(rows.len(), 3, "{page}");
        let echo = "<a href=\"./echo/20260101T170000.000-0500/report.html\">20260101T170000.000-0500</a>";
        assert!(rows[0].contains(echo) && rows[0].starts_with("<tr><td class=\"valid\">"), "{}", rows[0]);
        for figure in ["10", "2", "3", "1.25", "7", "18446744073709551615"] {
            assert!(rows[0].contains(&format!("<td class=\"figure\">{figure}</td>")), "{figure}: {}", rows[0]);
        }
        assert!(rows[1].contains("20260101T210000") && rows[1].contains("not finished"), "{}", rows[1]);
        assert!(rows[2].contains("20260101T200000") && rows[2].contains(">invalid<"), "{}", rows[2]);
    }

    #[test]
    fn the_name_of_a_folder_is_escaped_in_text_and_in_its_relative_link() {
        let root = tempfile::tempdir().expect("a folder");
        make(root.path(), "javascript:alert('\"<b> %é/20260101T170000.000+0000", Some("<i>"));
        let page = page(root.path()).expect("a page");
        let link =
            "<a href=\"./javascript%3Aalert%28%27%22%3Cb%3E%20%25%C3%A9/20260101T170000.000%2B0000/report.html\">";
        let name = "<td>javascript:alert(&#39;&quot;&lt;b&gt; %é</td>";
        assert!(page.contains(link) && page.contains(name) && !page.contains("<i>"), "{page}");
    }

    #[test]
    fn the_crashes_and_failed_starts_of_earlier_releases_are_failures() {
        let root = tempfile::tempdir().expect("a folder");
        let failed_start = "echo/20260101T180000.000+0000";
        make(root.path(), "echo/20260101T170000.000+0000", Some("no verdict"));
        make(root.path(), failed_start, None);
        fs::write(root.path().join(failed_start).join(ERROR), "n0 exited").expect("written");
        let page = page(root.path()).expect("a page");
        assert_eq!(page.matches("<tr><td class=\"invalid\">").count(), 2, "{page}");
        assert!(page.contains("/error.txt\">did not start<"), "{page}");
    }

    #[test]
    fn only_the_newest_runs_are_listed_and_the_page_says_so() {
        let root = tempfile::tempdir().expect("a folder");
        for ms in 0..=MAX_RUNS {
            make(root.path(), &format!("echo/20260101T170000.{ms:03}+0000"), None);
        }
        let page = page(root.path()).expect("a page");
        assert_eq!(rows(&page).len(), MAX_RUNS);
        assert!(page.contains("the newest 500 of 501 runs.") && !page.contains("170000.000"), "{page}");
    }
}
