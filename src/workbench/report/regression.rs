//! Offers the regression test of a failure, in the reports of a test and of a swarm.

use std::io::Write as _;
use std::path::Path;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_diagnosis::regression::{Regression, SeedTally};
use gossip_gloomers_simulator::judge::KnownKinds;
use serde::{Deserialize, Serialize};

use super::store::{RunFolder, shared_path};

/// The file in a run's folder that holds the regression test.
pub const REGRESSION_TEST: &str = "regression.toml";

/// The part of a report that offers the regression test of a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegressionOffer {
    /// A sentence that introduces the command, or that says why there is none.
    pub summary: String,
    /// The command that runs the test, if a reliable one was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The text of the file that the command runs. The caller shares it in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

impl RegressionOffer {
    /// Builds the part of a report that offers a regression test, or that says why there is none. Writes no files.
    ///
    /// The offered command ignores the `known` kinds of failure, so that it passes once the new bug is fixed.
    pub fn of(regression: &Regression, store: &Path, KnownKinds(known): &KnownKinds) -> Self {
        match regression {
            Regression::Reliable(test, SeedTally { runs, hits }) => {
                let toml = test.to_toml();
                let command = test.config.regress_command(&shared_path(store, REGRESSION_TEST, &toml), known);
                let summary = format!(
                    "To check a fix, run this regression test, which tries {} seeds ({hits} of {runs} trial \
                     seeds failed):",
                    test.repetitions
                );
                Self { summary, command: Some(command), text: Some(toml) }
            }
            // No seed is tried if there is no failure to look for.
            Regression::Unreliable(SeedTally { runs: 0, .. }) => {
                Self::without_test("the minimal test has no failed check")
            }
            Regression::Unreliable(SeedTally { runs, hits }) => {
                Self::without_test(&format!("the failure showed in {hits} of {runs} runs with other seeds"))
            }
            Regression::Unchecked => Self::without_test("the search was stopped"),
        }
    }

    fn without_test(why: &str) -> Self {
        let summary = format!(
            "No reliable regression test could be made, because {why}. A changed program may pass the plan and still \
             have the bug."
        );
        Self { summary, command: None, text: None }
    }

    /// Makes the offer for a run, and stores the test in its folder and where the command expects it.
    pub fn store(regression: &Regression, store: &mut RunFolder) -> Self {
        let offer = Self::of(regression, store.root(), &KnownKinds::default());
        if let Some(text) = &offer.text {
            store.share(REGRESSION_TEST, text);
            store.write(REGRESSION_TEST, |file| file.write_all(text.as_bytes()));
        }
        offer
    }

    /// Returns the entry of the results map.
    pub fn to_edn(&self) -> Value {
        match self.command.as_deref() {
            Some(command) => Value::record([("reliable", true.into()), ("command", Value::str(command))]),
            None => Value::record([("reliable", false.into())]),
        }
    }
}
