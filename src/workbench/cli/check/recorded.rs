//! Recovers the requirements and the verdict of a run from its files, for `gloomers check`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;

use gossip_gloomers_checker::check::txn::DEFAULT_MODEL;
use gossip_gloomers_checker::check::{Availability, CheckerOptions, Verdict};
use gossip_gloomers_checker::{edn, text_file};
use gossip_gloomers_diagnosis::explain::RunInfo;
use gossip_gloomers_simulator::config::options::Overrides;
use gossip_gloomers_simulator::judge::{Check, Note, RunFinding, StoredRules};
use gossip_gloomers_simulator::network::CrashRecord;
use gossip_gloomers_simulator::runner::TestConfig;
use serde_json::Value as Json;

use crate::cli::stored_run;
use crate::report::stored_test;

/// The number of bytes of `jepsen.log` that are searched for the command line, which is among its first records.
const MAX_LOG_BYTES: u64 = 64 << 10;

/// The facts that a run's files record about its verdict. No file records all of them for every run.
pub(super) struct RecordedRun {
    /// The required availability, if there was one and it is recorded.
    pub(super) availability: Option<Availability>,
    /// Whether the run is known to have been strict.
    pub(super) is_strict: bool,
    /// Whether the run had client programs.
    pub(super) has_client_programs: bool,
    /// The run's consistency models, if its journal or its log records them.
    pub(super) models: Option<Vec<String>>,
    /// Whether the run is known to have had `--excuse-faults`.
    excuses_faults: bool,
    /// The run's results, or null if it has none.
    results: Json,
    /// A description of the first crash in the run's journal.
    crash: Option<String>,
}

impl RecordedRun {
    /// Reads the run in `folder`. `run` is the header of its journal, which also has the `crashes`.
    pub(super) fn read(folder: &Path, run: Option<&RunInfo>, crashes: &[CrashRecord]) -> Self {
        let results = Some(stored_run::results(folder)).filter(Json::is_object).or_else(|| edn_results(folder));
        let results = results.unwrap_or_default();
        let logged = logged_arguments(folder);
        let is_logged = logged.is_some();
        let words = stored_test::arguments(folder).ok().or(logged).unwrap_or_else(|| words_of_cause(&results));
        let words: Vec<_> = words.into_iter().take_while(|word| word != "--").collect();
        let (given, invalid) = Overrides::read(TestConfig::default(), |option| {
            let is_requirement = ["availability", "consistency-models"].contains(&option.name);
            last_value(&words, option.name).filter(|_| is_requirement).into_iter().collect()
        });
        let has_models = is_logged && invalid.iter().all(|it| it.option.name != "consistency-models");
        // Strict findings are listed for every run, but only in a strict run can they alone decide the verdict.
        let added = &results[Check::Gloomers.name()];
        let has_strict_findings = added["strict-findings"].as_array().is_some_and(|findings| !findings.is_empty());
        let passes_others =
            [Check::Checker, Check::Assertions, Check::Facts].iter().all(|it| passes(&results[it.name()]));
        let deciding_check = added["signature"]["check"].as_str().and_then(Check::named);
        let has_failed_strictly = if added["settled-at"].is_number() {
            deciding_check.is_some_and(Check::is_strict)
        } else {
            has_strict_findings && passes_others && added["maelstrom-valid"] == true && results["valid"] != true
        };
        let has_client_programs = run.is_some_and(|run| run.client_programs.is_some());
        Self {
            availability: given.test.availability.or(run.filter(|run| run.is_total).map(|_| Availability::Total)),
            is_strict: words.iter().any(|word| word == "--strict") || has_client_programs || has_failed_strictly,
            has_client_programs,
            models: run.map(|run| run.models.clone()).or(has_models.then_some(given.test.consistency_models)),
            excuses_faults: words.iter().any(|word| word == "--excuse-faults")
                || run.is_some_and(|it| it.excuses_kills),
            results,
            crash: crashes.iter().min_by_key(|it| it.at).map(|it| format!("{} crashed ({})", it.node, it.status)),
        }
    }

    /// Returns the run's verdict, if it has one.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        let valid = self.results.get("valid").filter(|valid| !valid.is_null())?;
        Some(valid.as_bool().map_or(Verdict::Unknown, Verdict::from))
    }

    /// Returns whether the run may have passed because it had weaker consistency models, which it does not record.
    pub(super) fn may_have_weaker_models(&self) -> bool {
        self.models.is_none() && self.verdict() == Some(Verdict::True)
    }

    /// Returns the run's crash and the findings of its strict checks, except those that a check of the history repeats.
    pub(super) fn findings(&self) -> Vec<RunFinding> {
        // A strict run also lists the checks that were undecided. Other runs list only failures.
        let is_undecided = self.is_strict && self.verdict() == Some(Verdict::Unknown);
        let verdict = if is_undecided { Verdict::Unknown } else { Verdict::False };
        let finding = |finding: &Json| {
            let check = finding["check"].as_str().filter(|check| *check != Check::Gloomers.name())?;
            Some(RunFinding { check: Some(check.to_owned()), verdict, why: finding["why"].as_str()?.to_owned() })
        };
        let findings = self.results[Check::Gloomers.name()]["strict-findings"].as_array();
        let crash = self.crash.clone().map(|why| RunFinding { check: None, verdict: Verdict::False, why });
        findings.into_iter().flatten().filter_map(finding).chain(crash).collect()
    }

    /// Returns the run's options that a check with these `rules` and `options` does not apply.
    fn omitted_options(&self, rules: &StoredRules, options: &CheckerOptions) -> impl Iterator<Item = String> {
        let models = self.models.as_ref().filter(|it| **it != options.consistency_models && **it != [DEFAULT_MODEL]);
        let omitted = [
            models.map(|models| format!("--consistency-models {}", models.join(","))),
            (self.availability.is_some() && options.availability.is_none()).then(|| "--availability".to_owned()),
            (self.is_strict && !rules.is_strict).then(|| "--strict".to_owned()),
            self.excuses_faults.then(|| "--excuse-faults".to_owned()),
        ];
        omitted.into_iter().flatten()
    }

    /// Returns a note for each part of the run's verdict that a check with these `rules` and `options` does not
    /// repeat, and a note if the check's `verdict` is not the run's.
    pub(super) fn notes(&self, rules: &StoredRules, options: &CheckerOptions, verdict: Verdict) -> Vec<Note> {
        let result = |check: Check| &self.results[check.name()];
        let failed = result(Check::Gloomers)["signature"]["check"].as_str().map(str::to_owned);
        let other_verdict = match self.verdict() {
            Some(of_run) => (of_run != verdict).then_some(Note::OtherVerdictOfRun(of_run, failed)),
            None if !rules.run_findings.is_empty() => None,
            None => {
                let why = self.results["error"].as_str().or(self.crash.as_deref());
                why.map(|why| Note::NoVerdictOfRun(why.to_owned()))
            }
        };
        let omitted = [
            (Note::CheckerNotRepeated, result(Check::Checker).is_object() && rules.checker.is_none()),
            (Note::AssertionsNotRepeated, result(Check::Assertions).is_object()),
            (Note::FactsNotRepeated, result(Check::Facts).is_object()),
            (Note::RunChecksNotRepeated, self.is_strict),
            (
                Note::UnknownAvailability,
                result(Check::Availability)["valid"] == false && options.availability.or(self.availability).is_none(),
            ),
        ];
        other_verdict
            .into_iter()
            .chain(self.omitted_options(rules, options).map(Note::OptionNotRepeated))
            .chain(omitted.into_iter().filter_map(|(note, applies)| applies.then_some(note)))
            .collect()
    }
}

/// Returns whether the result of a check is valid or absent.
fn passes(result: &Json) -> bool {
    result.get("valid").is_none_or(|valid| valid == true)
}

/// Returns the results of a run that has only `results.edn`, as Maelstrom's runs do.
fn edn_results(folder: &Path) -> Option<Json> {
    let results = edn::read(&text_file::read(folder.join("results.edn")).ok()?).ok()?;
    serde_json::from_str(&results.to_json()).ok()
}

/// Returns the words of the command line that Maelstrom logged. Jepsen puts double quotes around an unusual word.
fn logged_arguments(folder: &Path) -> Option<Vec<String>> {
    let log = BufReader::new(File::open(folder.join("jepsen.log")).ok()?.take(MAX_LOG_BYTES));
    let command = log.lines().map_while(Result::ok).find_map(|line| {
        // With `--logging-json`, each record is one object.
        let record: Json = serde_json::from_str(&line).unwrap_or_default();
        Some(record["message"].as_str().unwrap_or(&line).lines().last()?.strip_prefix("lein run ")?.replace("\\\"", ""))
    })?;
    let mut is_quoted = false;
    let words = command.split(|letter| {
        is_quoted ^= letter == '"';
        letter == ' ' && !is_quoted
    });
    Some(words.map(|word| word.replace('"', "")).collect())
}

/// Returns the last value of an option, which is the one that a test uses.
fn last_value(words: &[String], name: &str) -> Option<String> {
    words.iter().enumerate().rev().find_map(|(index, word)| match word.strip_prefix("--")?.strip_prefix(name)? {
        "" => words.get(index + 1).cloned(),
        rest => rest.strip_prefix('=').map(str::to_owned),
    })
}

/// Returns the words of the command that reproduces a run's cause, up to the first one that is quoted. That command has
/// the requirements of the run.
fn words_of_cause(results: &Json) -> Vec<String> {
    let command = results[Check::Gloomers.name()]["cause"]["command"].as_str().unwrap_or_default();
    command.split(' ').take_while(|word| !word.contains('\'')).map(str::to_owned).collect()
}
