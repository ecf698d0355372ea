//! Recovers the requirements and the verdict of a run from its files, for `gloomers check`.

use std::path::Path;

use gossip_gloomers_checker::check::txn::DEFAULT_MODEL;
use gossip_gloomers_checker::check::{Availability, CheckerOptions, Verdict};
use gossip_gloomers_checker::{edn, text_file};
use gossip_gloomers_diagnosis::explain::RunInfo;
use gossip_gloomers_simulator::config::options::Overrides;
use gossip_gloomers_simulator::judge::{Check, Note, RunFinding, StoredRules};
use gossip_gloomers_simulator::runner::TestConfig;
use serde_json::Value as Json;

use crate::cli::stored_run;
use crate::report::stored_test;

/// The facts that a run's files record about its verdict. No file records all of them for every run.
pub(super) struct RecordedRun {
    /// The required availability, if there was one and it is recorded.
    pub(super) availability: Option<Availability>,
    /// Whether the run is known to have been strict.
    pub(super) is_strict: bool,
    /// Whether the run had client programs.
    pub(super) has_client_programs: bool,
    /// The run's consistency models, if it has a journal.
    pub(super) models: Option<Vec<String>>,
    /// Whether the run is known to have had `--excuse-faults`.
    excuses_faults: bool,
    /// The run's results, or null if it has none.
    results: Json,
}

impl RecordedRun {
    /// Reads the run in `folder`. `run` is the header of its journal.
    pub(super) fn read(folder: &Path, run: Option<&RunInfo>) -> Self {
        let results = Some(stored_run::results(folder)).filter(Json::is_object).or_else(|| edn_results(folder));
        let results = results.unwrap_or_default();
        let words = stored_test::arguments(folder).unwrap_or_else(|_| words_of_cause(&results));
        let words: Vec<_> = words.into_iter().take_while(|word| word != "--").collect();
        let (given, _) = Overrides::read(TestConfig::default(), |option| {
            let value = words.iter().skip_while(|word| *word != "--availability").nth(1);
            value.filter(|_| option.name == "availability").cloned().into_iter().collect()
        });
        // Strict findings are listed for every run, but only in a strict run can they alone decide the verdict.
        let added = &results[Check::Gloomers.name()];
        let has_strict_findings = added["strict-findings"].as_array().is_some_and(|findings| !findings.is_empty());
        let passes_others =
            [Check::Checker, Check::Assertions, Check::Facts].iter().all(|it| passes(&results[it.name()]));
        let has_failed_strictly =
            has_strict_findings && passes_others && added["maelstrom-valid"] == true && results["valid"] != true;
        let has_client_programs = run.is_some_and(|run| run.client_programs.is_some());
        Self {
            availability: given.test.availability.or(run.filter(|run| run.is_total).map(|_| Availability::Total)),
            is_strict: words.iter().any(|word| word == "--strict") || has_client_programs || has_failed_strictly,
            has_client_programs,
            models: run.map(|run| run.models.clone()),
            excuses_faults: words.iter().any(|word| word == "--excuse-faults")
                || run.is_some_and(|it| it.excuses_kills),
            results,
        }
    }

    /// Returns the run's verdict, if it has one.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        let valid = self.results.get("valid").filter(|valid| !valid.is_null())?;
        Some(valid.as_bool().map_or(Verdict::Unknown, Verdict::from))
    }

    /// Returns the findings of the run's strict checks, except those that a check of the history repeats.
    pub(super) fn findings(&self) -> Vec<RunFinding> {
        // A strict run also lists the checks that were undecided. Other runs list only failures.
        let is_undecided = self.is_strict && self.verdict() == Some(Verdict::Unknown);
        let verdict = if is_undecided { Verdict::Unknown } else { Verdict::False };
        let finding = |finding: &Json| {
            let check = finding["check"].as_str().filter(|check| *check != Check::Gloomers.name())?;
            Some(RunFinding { check: check.to_owned(), verdict, why: finding["why"].as_str()?.to_owned() })
        };
        let findings = self.results[Check::Gloomers.name()]["strict-findings"].as_array();
        findings.into_iter().flatten().filter_map(finding).collect()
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
            None => self.results["error"].as_str().map(|why| Note::NoVerdictOfRun(why.to_owned())),
        };
        let omitted = [
            (Note::CheckerNotRepeated, result(Check::Checker).is_object() && rules.checker.is_none()),
            (Note::AssertionsNotRepeated, result(Check::Assertions).is_object()),
            (Note::FactsNotRepeated, result(Check::Facts).is_object()),
            (Note::RunChecksNotRepeated, self.is_strict),
            (
                Note::UnknownAvailability,
                !passes(result(Check::Availability)) && options.availability.or(self.availability).is_none(),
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

/// Returns the words of the command that reproduces a run's cause, up to the first one that is quoted. That command has
/// the requirements of the run.
fn words_of_cause(results: &Json) -> Vec<String> {
    let command = results[Check::Gloomers.name()]["cause"]["command"].as_str().unwrap_or_default();
    command.split(' ').take_while(|word| !word.contains('\'')).map(str::to_owned).collect()
}
