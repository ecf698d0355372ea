//! The summary of a run for the terminal.

use std::fmt::Write;
use std::path::PathBuf;

use crate::check::Verdict;
use crate::check::stats::OutcomeCounts;
use crate::cluster::Halt;
use crate::edn::Value;
use crate::judge::Assessment;
use crate::network::Muted;
use crate::quote::one_line;
use crate::report::challenges::Challenge;
use crate::report::metrics::Metrics;
use crate::report::screen::{Color, Screen};
use crate::runner::{Convergence, TestError, Throughput};

/// What the summary shows beside the results.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The warning of a test that was cut short.
    pub cut_short: Option<String>,
    /// Whether the nodes were built-in ones.
    pub is_builtin: bool,
    /// Whether the limits of the challenges apply to the run.
    pub is_measured: bool,
    /// Whether the run wrote its files to `folder`; a stored history that is checked may be there alone.
    pub has_files: bool,
    /// The folder of the run; empty for a stored history.
    pub folder: PathBuf,
    /// The files that could not be written, and why.
    pub missing: Vec<String>,
    /// The notes on a stored history.
    pub notes: Vec<String>,
}

/// A list of more than [`MAX_LISTED`] values is abridged to [`LISTED`].
const MAX_LISTED: usize = 16;
const LISTED: usize = 8;

/// The column at which the values of the summary begin.
const LABEL_WIDTH: usize = 16;

/// Aligned lines, each with its newline.
pub fn summary(assessment: &Assessment, facts: &Facts, screen: Screen) -> String {
    let results = &assessment.results;
    let mut summary = SummaryText { text: String::new(), screen };
    if let Some(cut_short) = &facts.cut_short {
        summary.alarm("!!! CUT SHORT", &[cut_short]);
    }
    let extended = results.extended.as_ref();
    let failed: Vec<_> = assessment.not_passed().collect();
    // Of a test that failed, the explanations begin with them.
    for muted in extended.into_iter().flat_map(|extended| &extended.muted).filter(|_| failed.is_empty()) {
        summary.muted(muted);
    }
    summary.verdict(assessment);
    if let Some(extended) = extended {
        summary.main_phase(&extended.throughput);
    }
    let OutcomeCounts { ok, fail, info } = results.stats.total;
    summary.line("operations", &format!("{ok} ok, {fail} fail, {info} info"));
    for error in extended.into_iter().flat_map(|extended| extended.errors.iter()) {
        summary.line("", &error.to_string());
    }
    for unread in extended.into_iter().flat_map(|extended| &extended.unread) {
        summary.line("unread output", &unread.in_words());
    }
    let metrics = Metrics::of(results);
    if let Some(latencies) = results.workload.stable_latencies() {
        let shown = latencies.iter().filter(|(level, _)| *level > 0.0).map(|(level, ms)| match level {
            0.5 => format!("median {ms}"),
            1.0 => format!("maximum {ms}"),
            _ => format!("{:.0} % within {ms}", level * 100.0),
        });
        summary.line("stable latency", &format!("{} ms", shown.collect::<Vec<_>>().join(", ")));
    }
    if let Some(msgs_per_op) = metrics.msgs_per_op {
        summary.line("server messages", &format!("{msgs_per_op} per operation"));
    }
    if facts.is_measured {
        for challenge in Challenge::efficiency() {
            summary.challenge(challenge, &metrics);
        }
    }
    if let Some(extended) = extended {
        summary.convergence(extended.convergence.as_ref());
        let [mean, p99, max] = extended.lateness.in_ms();
        if max > 0.0 {
            summary.line("delivery error", &format!("{mean} ms mean, {p99} ms p99, {max} ms max"));
        }
        if extended.is_repeatable {
            summary.line("note", &format!("repeat with --seed {}", extended.seed));
        }
        for remark in extended.remarks.iter().filter(|remark| remark.is_shown()) {
            summary.line("note", &remark.to_string());
        }
    }
    if facts.is_builtin {
        summary.line("note", "no --bin was given: this was a built-in node, not a program of yours");
    }
    for note in &facts.notes {
        summary.line("note", note);
    }
    if !facts.folder.as_os_str().is_empty() {
        summary.line("results", &facts.folder.display().to_string());
    }
    for why in &facts.missing {
        summary.painted("missing", &screen.paint(Color::Red, why));
    }
    let mut look_at: Vec<&str> = Vec::new();
    for file in failed.into_iter().chain(assessment.caveat()).flat_map(|outcome| &outcome.look_at) {
        if !look_at.contains(&&**file) {
            look_at.push(file);
        }
    }
    if facts.has_files && !look_at.is_empty() {
        summary.line("look at", &look_at.join(", "));
    }
    summary.text
}

/// The strict findings that do not count for the verdict, a sentence each, without the one in the closing line.
pub fn warnings(assessment: &Assessment) -> Vec<String> {
    let others = assessment.warnings.iter().filter(|warning| Some(*warning) != assessment.caveat());
    others.map(|warning| format!("{}; Maelstrom does not count this, --strict does", warning.brief())).collect()
}

/// The [`warnings`] as aligned lines, each with its newline.
pub fn warning_lines(assessment: &Assessment, screen: Screen) -> String {
    let mut lines = SummaryText { text: String::new(), screen };
    for warning in warnings(assessment) {
        lines.painted("warning", &screen.paint(Color::Yellow, &warning));
    }
    lines.text
}

/// The end of a report: the warnings, and directly below them the closing line.
pub fn closing(assessment: &Assessment, cut_short: Option<&TestError>, screen: Screen) -> String {
    // The summary of a run that was cut short begins with the warning that its findings may be false.
    let warnings = if cut_short.is_none() { warning_lines(assessment, screen) } else { String::new() };
    let line = match (cut_short, assessment.caveat()) {
        (Some(TestError::Halt(Halt::Interrupted)), _) => "Interrupted; all nodes have been ended.".to_owned(),
        (Some(TestError::Halt(Halt::Stopped)), _) => "Stopped where it was to; all nodes have been ended.".to_owned(),
        (_, Some(caveat)) => format!("Maelstrom's rules pass this run, but {}", caveat.why),
        (Some(error), None) => format!("The test could not be run to its end: {error}"),
        (None, None) => closing_line(assessment.verdict).to_owned(),
    };
    warnings + &one_line(&line)
}

/// Maelstrom's last line, on which scripts rely (protocol §14.4).
const fn closing_line(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::True => "Everything looks good! ヽ(‘ー`)ノ",
        Verdict::Unknown => "Errors occurred during analysis, but no anomalies found. ಠ~ಠ",
        Verdict::False => "Analysis invalid! (ﾉಥ益ಥ）ﾉ ┻━┻",
    }
}

struct SummaryText {
    text: String,
    screen: Screen,
}

impl SummaryText {
    fn line(&mut self, label: &str, value: &str) {
        self.painted(label, &one_line(value));
    }

    /// A line with colors. Foreign text in it must have passed [`Screen::paint`] or [`one_line`].
    fn painted(&mut self, label: &str, value: &str) {
        let line = self.screen.wrap_painted(&format!("{label:<LABEL_WIDTH$}{value}"), LABEL_WIDTH);
        writeln!(self.text, "{line}").expect("a string takes everything");
    }

    /// A paragraph that begins with a warning.
    fn alarm(&mut self, warning: &str, lines: &[&str]) {
        let first = self.screen.paint(Color::Alarm, warning);
        for (place, line) in lines.iter().enumerate() {
            let line = one_line(line);
            let line = if place == 0 { format!("{first}: {line}") } else { line.into_owned() };
            writeln!(self.text, "{}", self.screen.wrap_painted(&line, 4)).expect("a string takes everything");
        }
        self.text.push('\n');
    }

    fn muted(&mut self, Muted { node, reason, line, .. }: &Muted) {
        let (printed, line) = (format!("it printed {reason}:"), format!("    {line}"));
        let lines = [&*printed, &*line, "Nothing that it printed afterwards was read."];
        self.alarm(&format!("!!! NODE {node} WAS MUTED"), &lines);
    }

    /// The verdict, and why each check failed that counts for it.
    fn verdict(&mut self, assessment: &Assessment) {
        let color = match (assessment.verdict, assessment.caveat()) {
            (Verdict::True, None) => Color::Green,
            (Verdict::True | Verdict::Unknown, _) => Color::Yellow,
            (Verdict::False, _) => Color::Red,
        };
        let counted = assessment.not_passed().filter(|outcome| !outcome.check.is_strict());
        let names: Vec<_> = counted.map(|outcome| outcome.check.name()).collect();
        let maelstrom = assessment.results.verdict().word();
        let because = match (&names[..], assessment.verdict) {
            ([], Verdict::True) if assessment.caveat().is_none() => String::new(),
            ([], Verdict::True) => format!("; Maelstrom's verdict is {maelstrom}, and --strict fails the test"),
            ([], _) => format!(" with --strict; Maelstrom's verdict is {maelstrom}"),
            (names, _) => format!(", because of {}", names.join(", ")),
        };
        self.painted("verdict", &format!("{}{because}", self.screen.paint(color, assessment.word())));
        for outcome in assessment.not_passed().filter(|outcome| !outcome.why.is_empty()) {
            let name = if outcome.check.is_strict() { "--strict" } else { outcome.check.name() };
            self.line("", &format!("{name}: {}", outcome.brief()));
        }
    }

    fn main_phase(&mut self, throughput: &Throughput) {
        let mut text = throughput.in_words();
        if let Some(why) = throughput.shortfall() {
            let alarm = self.screen.paint(Color::Alarm, "!!! SHORTER THAN ASKED FOR");
            text = format!("{text} {alarm}: {why}");
        }
        self.painted("main phase", &text);
    }

    /// Whether all replicas were equal at the end.
    fn convergence(&mut self, convergence: Option<&Convergence>) {
        let text = match convergence {
            None => return,
            Some(Convergence::Equal) => "equal when asked once more, after the test".to_owned(),
            Some(Convergence::Different(first)) => {
                format!("{}, first: {}", self.screen.paint(Color::Red, "different"), one_line(&first.to_string()))
            }
        };
        self.painted("replicas", &text);
    }

    fn challenge(&mut self, challenge: &Challenge, metrics: &Metrics) {
        let parts = metrics.against(&challenge.limits).map(|(measured, limit, unit)| match measured {
            Some(measured) if measured < limit => format!("{measured} < {limit}{unit}"),
            Some(measured) => self.screen.paint(Color::Red, &format!("{measured} ≥ {limit}{unit}")),
            None => self.screen.paint(Color::Red, &format!("? < {limit}{unit}")),
        });
        let parts: Vec<_> = parts.collect();
        let met = metrics.meet(&challenge.limits);
        let outcome =
            if met { self.screen.paint(Color::Green, "met") } else { self.screen.paint(Color::Red, "not met") };
        self.painted(&format!("challenge {}", challenge.name), &format!("{outcome}: {}", parts.join(", ")));
    }
}

/// The results with long lists abridged; `results.edn` has them in full.
pub fn abridged(results: &Value) -> Value {
    if let Value::Map(entries) = results {
        return Value::Map(entries.iter().map(|(key, value)| (key.clone(), abridged(value))).collect());
    }
    if let Value::List(values) = results
        && values.len() > MAX_LISTED
    {
        let left_out = format!("...and-{}-more", values.len() - LISTED);
        let shown = values.iter().take(LISTED).cloned();
        return Value::List(shown.chain([Value::Symbol(left_out.into())]).collect());
    }
    results.clone()
}

#[cfg(all(test, feature = "command"))]
mod tests {
    use super::*;
    use crate::check::Quantiles;
    use crate::judge::Results;
    use crate::network::BadLine;
    use crate::quote::quote;
    use crate::report::tests::{FixedReport, results, undecided_results};
    use gossip_gloomers_runtime::time::Duration;

    fn facts() -> Facts {
        Facts { is_measured: true, has_files: true, folder: "store/here".into(), ..Facts::default() }
    }

    fn summarized(results: Results, facts: &Facts) -> String {
        summary(&Assessment::of(results, false), facts, Screen::File)
    }

    #[test]
    fn a_run_of_challenge_3d_is_compared_with_its_limits() {
        let expected = "\
verdict         valid
main phase      0 of about 0 operations in 0.0 s
operations      1979 ok, 0 fail, 2 info
stable latency  median 232, 95 % within 429, 99 % within 447, maximum 459 ms
server messages 1.138 per operation
challenge 3d    met: 1.138 < 30 msgs/op, 232 < 400 ms median, 459 < 600 ms max
challenge 3e    met: 1.138 < 20 msgs/op, 232 < 1000 ms median, 459 < 2000 ms max
results         store/here
";
        assert_eq!(summarized(results(FixedReport::default()), &facts()), expected);
    }

    #[test]
    fn a_main_phase_with_too_few_operations_is_marked() {
        let phase = |begun| {
            let limit = Duration::from_secs(20);
            let throughput = Throughput { asked: 2000.0, begun, lasted: limit, limit, ..Throughput::default() };
            let mut results = results(FixedReport::default());
            results.extended.as_mut().expect("a run").throughput = throughput;
            let text = summarized(results, &facts());
            text.lines().find(|line| line.starts_with("main phase")).expect("a line").to_owned()
        };
        assert_eq!(phase(1969), "main phase      1969 of about 2000 operations in 20.0 s");
        let short = phase(12);
        assert!(short.starts_with("main phase      12 of about 2000 operations in 20.0 s !!! SHORTER"), "{short}");
    }

    #[test]
    fn a_limit_that_is_reached_is_not_met() {
        let latencies = Some(Quantiles::from([0, 232, 429, 447, 600]));
        let text = summarized(results(FixedReport { latencies, ..FixedReport::default() }), &facts());
        let lines: Vec<_> = text.lines().filter(|line| line.starts_with("challenge")).collect();
        assert_eq!(lines[0], "challenge 3d    not met: 1.138 < 30 msgs/op, 232 < 400 ms median, 600 ≥ 600 ms max");
        assert!(lines[1].contains(" met:") && !lines[1].contains("not met"), "{}", lines[1]);
        assert!(!summarized(results(FixedReport::default()), &Facts::default()).contains("challenge"));
    }

    #[test]
    fn a_muted_node_is_announced_first_with_the_line_that_muted_it() {
        let line = quote("hello\x1b \"x\"");
        let muted = Muted { node: "n1".into(), line, reason: BadLine::Empty, late_reply: false };
        let mut results = results(FixedReport::default());
        results.extended.as_mut().expect("a run").muted.push(muted);
        let text = summarized(results, &facts());
        let expected = concat!(
            "!!! NODE n1 WAS MUTED: it printed an empty line on stdout; ",
            "write exactly one line end after each message:\n    hello\\u{1b} \"x\"\n"
        );
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn an_invalid_verdict_names_the_failed_checks_and_why() {
        let text = summarized(undecided_results(), &facts());
        assert!(text.starts_with("verdict         invalid, because of stats, workload\n"), "{text}");
        assert!(text.contains("                workload: the operation at index 0 is :cas nil: "), "{text}");
        assert!(text.ends_with("\nlook at         history.txt, report.html, node-logs, results.edn\n"), "{text}");
    }

    #[test]
    fn a_long_list_is_abridged_for_the_page() {
        let list = |count: i64| Value::record([("lost", Value::List((0..count).map(Value::Int).collect()))]);
        assert_eq!(abridged(&list(16)), list(16));
        assert_eq!(abridged(&list(17)).to_string(), "{:lost (0 1 2 3 4 5 6 7 ...and-9-more)}");
    }

    #[test]
    fn colors_appear_only_if_asked() {
        assert!(!summarized(results(FixedReport::default()), &facts()).contains('\x1b'));
        let terminal = Screen::Terminal { colors: true, width: 80 };
        assert!(
            summary(&Assessment::of(results(FixedReport::default()), false), &facts(), terminal)
                .contains("\x1b[32mvalid\x1b[0m")
        );
    }

    #[test]
    fn the_closing_line_begins_like_maelstroms() {
        assert!(closing_line(Verdict::True).starts_with("Everything looks good!"));
        assert!(closing_line(Verdict::False).starts_with("Analysis invalid!"));
    }
}
