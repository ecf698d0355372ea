//! Formats the printed summary of a run: its verdict, figures, files and closing line.

use std::path::PathBuf;

use gossip_gloomers_checker::check::stats::OutcomeCounts;
use gossip_gloomers_checker::check::{Quantiles, Verdict};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::judge::metrics::Metrics;
use gossip_gloomers_simulator::judge::{Assessment, Check, CheckOutcome, Conclusion, Results, Standard};
use gossip_gloomers_simulator::network::Muted;
use gossip_gloomers_simulator::runner::{Convergence, EffectiveFault, ExtendedResults, LatenessMs, Throughput};

use crate::report::challenges::Challenge;
use crate::report::screen::{Color, Screen};

/// The information in a summary that does not come from the checkers.
#[derive(Debug, Clone, Default)]
pub struct SummaryContext {
    /// The warning to print if the test was cut short.
    pub cut_short: Option<String>,
    /// The time at which a final failure ended the test and the consequences, if one did.
    pub early_end: Option<String>,
    /// Whether the user needs the printed seed to replay the run: it is random, and no printed command has it.
    pub needs_seed: bool,
    /// Whether the limits of the efficiency challenges apply to the run.
    pub is_measured: bool,
    /// The run's folder, or `None` when checking a stored history.
    pub folder: Option<PathBuf>,
    /// The path of `report.html`, if it was written.
    pub html_report: Option<PathBuf>,
    /// An error message for each file that could not be written.
    pub write_errors: Vec<String>,
    /// The kinds of fault that took effect.
    pub faults: Vec<EffectiveFault>,
    /// Additional notes.
    pub notes: Vec<String>,
}

/// The two parts of a summary, which a report prints before and after the explanations. Every line ends in a newline.
#[derive(Debug)]
pub struct Summary {
    /// The figures and notes, and the verdict with the findings behind it. The verdict comes first only in a pass, and
    /// in a test that was cut short.
    pub header: String,
    /// The run's files.
    pub footer: Footer,
}

/// The lines that name a run's files.
#[derive(Debug)]
pub struct Footer {
    /// The run's folder, and the files in it that are worth a look.
    pub folder: String,
    /// The path of the page, and the files that could not be written.
    pub page: String,
}

impl Footer {
    /// Names the run's folder, the files in it to `look_at`, the page, and the files that are missing.
    fn of(facts: &SummaryContext, look_at: &[&str], screen: Screen) -> Self {
        // Paths are not wrapped, because they may contain spaces.
        let mut folder = SummaryText::new(screen);
        if let Some(path) = &facts.folder {
            folder.push(&format!("{:<LABEL_WIDTH$}{}", "results", one_line(&path.to_string_lossy())));
            if !look_at.is_empty() {
                folder.line("see also", &look_at.join(", "));
            }
        }

        let mut page = SummaryText::new(screen);
        if let Some(path) = &facts.html_report {
            page.push(&format!("{:<LABEL_WIDTH$}{}", "report", screen.link(path)));
        }
        for error in &facts.write_errors {
            page.painted("missing", &screen.paint(Color::Red, error));
        }
        Self { folder: folder.text, page: page.text }
    }
}

/// The width of the label column.
const LABEL_WIDTH: usize = 16;
/// The indentation of the continuation lines of an alarm.
const ALARM_INDENT: usize = 4;

/// Summarizes a run whose history was checked.
pub fn summary(assessment: &Assessment, facts: &SummaryContext, screen: Screen) -> Summary {
    let mut verdict = SummaryText::new(screen);
    verdict.alarms(assessment, facts);
    verdict.verdict(assessment, facts);

    let mut details = SummaryText::new(screen);
    details.figures(assessment, facts);
    details.secondary_findings(assessment);
    details.notes(facts);

    // The verdict of a failure comes last, directly above the explanations that follow the header.
    let is_verdict_first = assessment.is_valid() || facts.cut_short.is_some();
    let header = if is_verdict_first { verdict.text + &details.text } else { details.text + &verdict.text };
    Summary { header, footer: Footer::of(facts, &files_to_look_at(assessment), screen) }
}

/// Returns the files that the failed checks and the caveat point to, without duplicates.
fn files_to_look_at(assessment: &Assessment) -> Vec<&str> {
    let mut files: Vec<&str> = Vec::new();
    for outcome in assessment.not_passed().chain(assessment.caveat()) {
        for file in &outcome.look_at {
            let file: &str = file;
            // The HTML report has its own line.
            if file != "report.html" && !files.contains(&file) {
                files.push(file);
            }
        }
    }
    files
}

/// Summarizes a run that has no verdict because nodes crashed. `nodes` describes them, as in "n2" or "3 nodes".
pub fn crash_summary(nodes: &str, facts: &SummaryContext, screen: Screen) -> Summary {
    let mut header = SummaryText::new(screen);
    header.faults(facts);
    header.notes(facts);
    header.painted("verdict", &format!("{}, because {} crashed", screen.paint(Color::Red, "none"), one_line(nodes)));
    Summary { header: header.text, footer: Footer::of(facts, &[], screen) }
}

/// Returns one sentence for each finding that does not affect the verdict, except for the caveat.
pub fn warnings(assessment: &Assessment) -> Vec<String> {
    warnings_by_check(assessment).into_iter().map(|(_, sentence)| sentence).collect()
}

/// Returns the [`warnings`], each with the check that it comes from.
fn warnings_by_check(assessment: &Assessment) -> Vec<(Check, String)> {
    let mut warnings = Vec::new();
    for finding in &assessment.strict_findings {
        // The caveat is printed with the verdict.
        if assessment.caveat() == Some(finding) {
            continue;
        }
        let brief = finding.brief();
        let sentence = match assessment.verdict {
            Verdict::False => format!("also found: {brief}"),
            // This finding is the reason why Maelstrom has no verdict, so Maelstrom does not ignore it.
            Verdict::Unknown if finding.check == Check::Evidence => format!("{brief}; --strict would fail the test"),
            Verdict::Unknown | Verdict::True => {
                format!("{brief}; Maelstrom ignores this, but --strict would fail the test")
            }
        };
        warnings.push((finding.check, sentence));
    }

    // Only a valid test gets advice. Any other verdict already tells the reader that something is wrong.
    if assessment.is_valid() {
        warnings.extend(assessment.advice.iter().map(|advice| (advice.check, advice.why.clone())));
    }
    warnings
}

/// Formats the [`warnings`] as labeled lines, apart from a flood, which is printed with the verdict. An invalid test
/// needs no warning, so its [`summary`] lists these findings.
pub fn warning_lines(assessment: &Assessment, screen: Screen) -> String {
    if assessment.verdict == Verdict::False {
        return String::new();
    }
    let mut lines = SummaryText::new(screen);
    for (check, warning) in warnings_by_check(assessment) {
        if check != Check::Flood {
            lines.painted("warning", &screen.paint(Color::Yellow, &warning));
        }
    }
    lines.text
}

/// Formats the end of a report: the warnings, followed by the closing line.
pub fn plain_closing(assessment: &Assessment, screen: Screen) -> String {
    closing_with(assessment, "", screen)
}

/// Formats the closing lines like [`plain_closing`], and adds a warning if the run meets the limits of no efficiency
/// challenge. The warning applies only if `is_challenge`, which means that the test ran with the options of those
/// challenges.
pub fn closing(assessment: &Assessment, is_challenge: bool, screen: Screen) -> String {
    let mut warning = SummaryText::new(screen);
    let metrics = Metrics::of(&assessment.results);
    // Both challenges use the same options, so it is unknown which one the user attempts. Meeting either is enough.
    if is_challenge && !Challenge::efficiency().any(|challenge| metrics.meet(&challenge.limits)) {
        let names: Vec<_> = Challenge::efficiency().map(|challenge| challenge.name).collect();
        let missed = format!("not met: this run meets the limits of neither {}", names.join(" nor "));
        warning.painted("challenges", &screen.paint(Color::Red, &missed));
    }
    closing_with(assessment, &warning.text, screen)
}

/// Formats the warnings, the `extra_warning` and the closing line.
fn closing_with(assessment: &Assessment, extra_warning: &str, screen: Screen) -> String {
    let closing_line = assessment.conclusion().closing_line;
    // The report of a run that was cut short already starts with a warning that its findings are unreliable.
    if assessment.early_end.is_some() || assessment.results.is_partial {
        return closing_line;
    }
    warning_lines(assessment, screen) + extra_warning + &closing_line
}

struct SummaryText {
    text: String,
    screen: Screen,
}

impl SummaryText {
    const fn new(screen: Screen) -> Self {
        Self { text: String::new(), screen }
    }

    fn push(&mut self, line: &str) {
        self.text.extend([line, "\n"]);
    }

    fn line(&mut self, label: &str, value: &str) {
        self.painted(label, &one_line(value));
    }

    /// Adds a line that may contain colors. Untrusted text must have gone through [`Screen::paint`] or [`one_line`].
    fn painted(&mut self, label: &str, value: &str) {
        self.push(&self.screen.wrap_painted(&format!("{label:<LABEL_WIDTH$}{value}"), LABEL_WIDTH));
    }

    /// Adds a paragraph that starts with a highlighted `heading`.
    fn alarm(&mut self, heading: &str, lines: &[&str]) {
        let heading = self.screen.paint(Color::Alarm, heading);
        for (index, line) in lines.iter().enumerate() {
            let line = one_line(line);
            let line = if index == 0 { format!("{heading}: {line}") } else { line.into_owned() };
            self.push(&self.screen.wrap_painted(&line, ALARM_INDENT));
        }
        self.push("");
    }

    fn muted(&mut self, Muted { node, reason, line, .. }: &Muted) {
        let introduction = format!("it printed {reason}:");
        let quotation = format!("    {line}");
        let lines = [introduction.as_str(), quotation.as_str(), "All of its later output was ignored."];
        self.alarm(&format!("!!! NODE {node} WAS MUTED"), &lines);
    }

    /// Adds an alarm if the test was cut short, and one for each muted node.
    fn alarms(&mut self, assessment: &Assessment, facts: &SummaryContext) {
        if let Some(cut_short) = &facts.cut_short {
            self.alarm("!!! CUT SHORT", &[cut_short]);
        }
        // In a failed test, the explanations already report the muted nodes.
        let has_passed = assessment.not_passed().next().is_none();
        if has_passed && let Some(extended) = &assessment.results.extended {
            for muted in &extended.muted {
                self.muted(muted);
            }
        }
    }

    /// Adds the findings that did not determine the verdict.
    fn secondary_findings(&mut self, assessment: &Assessment) {
        match assessment.verdict {
            Verdict::True | Verdict::Unknown => {
                for outcome in assessment.set_aside() {
                    self.line("set aside", &format!("{} check: {}", outcome.check.name(), outcome.brief()));
                }
            }
            // The findings may be mere consequences of the early end.
            Verdict::False if assessment.early_end.is_some() => {}
            Verdict::False => {
                let is_shown_elsewhere =
                    |check| matches!(check, Check::Flood | Check::Converged | Check::Muted | Check::Unread);
                for finding in assessment.strict_findings.iter().filter(|it| !is_shown_elsewhere(it.check)) {
                    self.line("also found", &finding.brief());
                }
            }
        }
    }

    /// Adds the verdict, followed by the finding of each check that determined it.
    fn verdict(&mut self, assessment: &Assessment, facts: &SummaryContext) {
        let color = match (assessment.verdict, assessment.caveat()) {
            (Verdict::True, None) => Color::Green,
            (Verdict::True | Verdict::Unknown, _) => Color::Yellow,
            (Verdict::False, _) => Color::Red,
        };
        let Conclusion { word, qualifier, .. } = assessment.conclusion();
        self.painted("verdict", &format!("{}{qualifier}", self.screen.paint(color, word)));
        self.verdict_reasons(assessment, facts);
        self.floods(assessment);
    }

    /// Adds the finding of each check that did not pass, and any caveat of a valid verdict.
    fn verdict_reasons(&mut self, assessment: &Assessment, facts: &SummaryContext) {
        // The alarm above the verdict already says that the test was cut short.
        let has_alarm = |outcome: &CheckOutcome| outcome.check == Check::Completed && facts.cut_short.is_some();
        for outcome in assessment.not_passed() {
            if !has_alarm(outcome) {
                self.failed_check(assessment, outcome);
            }
        }
        if let Some(caveat) = assessment.caveat()
            && !has_alarm(caveat)
        {
            self.line("", &caveat.why);
        }
    }

    /// Adds any flood that is not already the verdict's caveat. A flood is the likely cause of the other findings, and
    /// takes long to explain, so the summary names it at once.
    fn floods(&mut self, assessment: &Assessment) {
        for finding in &assessment.strict_findings {
            if finding.check == Check::Flood && assessment.caveat() != Some(finding) {
                self.line("", &format!("also flooded: {}", finding.why));
            }
        }
    }

    /// Adds the finding of a check that did not pass. A check that counts only due to `--strict` is labeled so.
    fn failed_check(&mut self, assessment: &Assessment, outcome: &CheckOutcome) {
        let has_strict_option =
            assessment.standard == Standard::Strict && assessment.results.clients().speaks_maelstrom;
        let source = if outcome.check.is_strict() && has_strict_option {
            "--strict".to_owned()
        } else {
            format!("{} check", outcome.check.name())
        };
        let finding = if outcome.why.is_empty() { outcome.verdict().word().to_owned() } else { outcome.brief() };
        self.line("", &format!("{source}: {finding}"));
    }

    /// Adds the measurements of a run and the remarks on it.
    fn figures(&mut self, assessment: &Assessment, facts: &SummaryContext) {
        let results = &assessment.results;
        if let Some(extended) = &results.extended {
            self.main_phase(&extended.throughput);
        }
        self.faults(facts);
        self.operations(results);
        if let Some(latencies) = results.workload.stable_latencies() {
            self.stable_latencies(latencies);
        }

        let metrics = Metrics::of(results);
        // Servers that do not speak Maelstrom's protocol usually have their own sockets, whose traffic is not counted.
        if let Some(msgs_per_op) = metrics.msgs_per_op
            && (msgs_per_op > 0.0 || results.clients().speaks_maelstrom)
        {
            self.line("server messages", &format!("{msgs_per_op} per operation"));
        }
        if facts.is_measured && !results.is_partial {
            for challenge in Challenge::efficiency() {
                self.challenge(challenge, &metrics, assessment);
            }
        }

        if let Some(extended) = &results.extended {
            self.convergence(extended.convergence.as_ref());
            self.remarks(extended, facts);
        }
    }

    /// Adds the numbers of operations, their errors, and any output of the nodes that was not read.
    fn operations(&mut self, results: &Results) {
        let OutcomeCounts { ok, fail, info } = results.stats.total;
        self.line("operations", &format!("{ok} ok, {fail} fail, {info} info (outcome unknown)"));

        let Some(extended) = &results.extended else { return };
        for error in extended.errors.iter() {
            // The finding of the stats check already lists the errors of operations that never succeeded.
            let is_listed = results.stats.never_succeeded().any(|(name, _)| name == error.f);
            if !is_listed {
                self.line("", &error.to_string());
            }
        }
        for unread in &extended.trailing_text {
            self.line("unread output", &unread.describe());
        }
    }

    /// Adds the quantiles of the stable latency, apart from the minimum.
    fn stable_latencies(&mut self, latencies: &Quantiles) {
        let quantiles = latencies.iter().filter(|(level, _)| *level > 0.0).map(|(level, ms)| match level {
            0.5 => format!("{ms} ms median"),
            1.0 => format!("{ms} ms max"),
            _ => format!("{ms} ms p{:.0}", level * 100.0),
        });
        self.line("stable latency", &quantiles.collect::<Vec<_>>().join(", "));
    }

    /// Adds how late the workbench delivered messages, how to replay the run, and the runner's remarks.
    fn remarks(&mut self, extended: &ExtendedResults, facts: &SummaryContext) {
        let LatenessMs { mean, p99, max } = extended.lateness.in_ms();
        if max > 0.0 {
            self.line("delivery error", &format!("{mean} ms mean, {p99} ms p99, {max} ms max"));
        }
        if extended.is_reproducible && facts.needs_seed {
            self.line("note", "pass this run's seed to --seed to replay it");
        }
        for remark in extended.remarks.iter().filter(|remark| remark.is_shown()) {
            self.line("note", &remark.to_string());
        }
    }

    fn faults(&mut self, facts: &SummaryContext) {
        if !facts.faults.is_empty() {
            self.line("faults", &facts.faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "));
        }
    }

    fn notes(&mut self, facts: &SummaryContext) {
        for note in &facts.notes {
            self.line("note", note);
        }
        if let Some(early_end) = &facts.early_end {
            self.line("ended early", early_end);
        }
    }

    fn main_phase(&mut self, throughput: &Throughput) {
        let mut text = throughput.describe();
        if let Some(why) = throughput.shortfall() {
            let alarm = self.screen.paint(Color::Alarm, "!!! SHORTER THAN REQUESTED");
            text = format!("{text} {alarm}: {why}");
        }
        self.painted("main phase", &text);
    }

    /// Adds the result of comparing the replicas after the test.
    fn convergence(&mut self, convergence: Option<&Convergence>) {
        let text = match convergence {
            None => return,
            Some(Convergence::Equal) => "equal when compared after the test".to_owned(),
            Some(Convergence::Different(first)) => self.screen.paint(Color::Red, &first.to_string()),
        };
        self.painted("replicas", &text);
    }

    /// Adds whether the run meets a challenge, with each metric beside its limit.
    fn challenge(&mut self, challenge: &Challenge, metrics: &Metrics, assessment: &Assessment) {
        let mut parts = Vec::new();
        for (measured, limit, unit) in metrics.against(&challenge.limits) {
            let comparison = match measured {
                Some(measured) if measured < limit => format!("{measured} < {limit}{unit}"),
                Some(measured) => self.screen.paint(Color::Red, &format!("{measured} ≥ {limit}{unit}")),
                None => self.screen.paint(Color::Red, &format!("? < {limit}{unit}")),
            };
            parts.push(comparison);
        }

        // A failed check of the limits does not count here, because it may be about another challenge.
        let is_valid = assessment.caveat().is_none() && assessment.not_passed().all(|it| it.check == Check::Limits);
        let is_within_limits = metrics.meet(&challenge.limits);
        if is_within_limits && !is_valid {
            parts.push(format!("but the verdict is {}", assessment.conclusion().word));
        }

        let outcome = if is_within_limits && is_valid {
            self.screen.paint(Color::Green, "met")
        } else {
            self.screen.paint(Color::Red, "not met")
        };
        self.painted(&format!("challenge {}", challenge.name), &format!("{outcome}: {}", parts.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::quote::quote;
    use gossip_gloomers_runtime::time::Duration;
    use gossip_gloomers_simulator::judge::testing::assess_results;
    use gossip_gloomers_simulator::network::BadLine;

    use super::*;
    use crate::report::tests::{FixedReport, results, undecided_results};

    fn facts() -> SummaryContext {
        SummaryContext { is_measured: true, folder: Some("store/here".into()), ..SummaryContext::default() }
    }

    fn summarized(results: Results, facts: &SummaryContext) -> String {
        let Summary { header, footer } =
            summary(&assess_results(results, Standard::Maelstrom), facts, Screen::Redirected);
        header + &footer.folder + &footer.page
    }

    #[test]
    fn a_run_of_challenge_3d_is_compared_with_its_limits() {
        let expected = "\
verdict         valid
main phase      0 of about 0 operations in 0.0 s
operations      1979 ok, 0 fail, 2 info (outcome unknown)
stable latency  232 ms median, 429 ms p95, 447 ms p99, 459 ms max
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
            let throughput =
                Throughput { requested: 2000.0, invoked: begun, duration: limit, limit, ..Throughput::default() };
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
    fn a_metric_equal_to_its_limit_does_not_meet_it() {
        let latencies = Some(Quantiles::from([0, 232, 429, 447, 600]));
        let text = summarized(results(FixedReport { latencies, ..FixedReport::default() }), &facts());
        let lines: Vec<_> = text.lines().filter(|line| line.starts_with("challenge")).collect();
        assert_eq!(lines[0], "challenge 3d    not met: 1.138 < 30 msgs/op, 232 < 400 ms median, 600 ≥ 600 ms max");
        assert!(lines[1].contains(" met:") && !lines[1].contains("not met"), "{}", lines[1]);
        assert!(!summarized(results(FixedReport::default()), &SummaryContext::default()).contains("challenge"));
    }

    #[test]
    fn a_run_that_meets_neither_challenge_says_so_directly_above_the_closing_line() {
        let above = |max_ms, is_challenge| {
            let latencies = Some(Quantiles::from([0, 232, 429, 447, max_ms]));
            let assessment =
                assess_results(results(FixedReport { latencies, ..FixedReport::default() }), Standard::Maelstrom);
            let text = closing(&assessment, is_challenge, Screen::Redirected);
            text.strip_suffix("Everything looks good! ヽ(‘ー`)ノ").expect("scripts look for this line").to_owned()
        };
        assert_eq!(above(2000, true), "challenges      not met: this run meets the limits of neither 3d nor 3e\n");
        assert_eq!([above(1999, true), above(2000, false)], ["", ""]);
    }

    #[test]
    fn an_invalid_run_meets_no_challenge() {
        let text = summarized(results(FixedReport { verdict: Verdict::False, ..FixedReport::default() }), &facts());
        assert_eq!(text.matches("    not met: ").count(), 2, "{text}");
    }

    #[test]
    fn a_muted_node_is_announced_first_with_the_line_that_muted_it() {
        let line = quote("hello\x1b \"x\"");
        let muted = Muted { node: "n1".into(), line, reason: BadLine::Empty, late_reply: false };
        let mut results = results(FixedReport::default());
        results.extended.as_mut().expect("a run").muted.push(muted);
        let text = summarized(results, &facts());
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.starts_with(&format!("!!! NODE n1 WAS MUTED: it printed {}:", BadLine::Empty)), "{text}");
        assert!(text.contains(":\n    hello\\u{1b} \"x\"\n"), "{text}");
    }

    #[test]
    fn an_invalid_verdict_lists_each_failed_check_with_its_finding() {
        let text = summarized(undecided_results(), &facts());
        assert!(text.contains("verdict         invalid\n                stats check: "), "{text}");
        assert!(text.contains("\n                workload check: ") && text.contains(":cas nil"), "{text}");
        assert!(text.ends_with("\nsee also        history.txt, node-logs, results.edn\n"), "{text}");
    }

    #[test]
    fn colors_appear_only_on_a_color_terminal() {
        assert!(!summarized(results(FixedReport::default()), &facts()).contains('\x1b'));
        let terminal = Screen::Terminal { colors: true, width: 80 };
        let colored =
            summary(&assess_results(results(FixedReport::default()), Standard::Maelstrom), &facts(), terminal);
        assert!(colored.header.contains("\x1b[32mvalid\x1b[0m"));
    }
}
