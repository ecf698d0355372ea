//! Chooses the challenges to run, and the programs to run them on.

use std::path::{Path, PathBuf};

use super::names::{self, UnknownChallenge};
use super::programs::{Program, Programs, ProgramsError};
use super::run::ChallengeRun;
use crate::cli::options::{Rejection, is_same_file};
use crate::report::challenges::{ALL, Challenge};

/// One user's programs, or the built-in nodes if `programs` is `None`.
pub(super) struct Submission {
    pub(super) name: String,
    pub(super) programs: Option<Programs>,
}

/// The challenges to run, and the programs to run each of them against. Neither list is empty.
pub(super) struct Plan {
    pub(super) submissions: Vec<Submission>,
    pub(super) challenges: Vec<&'static Challenge>,
}

impl Plan {
    /// Finds the programs in the `folders` or in the `manifest`, and the challenges that have the `names`.
    pub(super) fn new(folders: &[PathBuf], manifest: Option<&Path>, names: &[String]) -> Result<Self, Rejection> {
        Ok(Self {
            submissions: find_submissions(folders, manifest).map_err(Rejection::error)?,
            challenges: chosen(names).map_err(Rejection::error)?,
        })
    }

    pub(super) fn has_programs(&self) -> bool {
        self.submissions.iter().any(|submission| submission.programs.is_some())
    }

    /// Returns whether `file` is the program for any challenge, or one of its arguments.
    pub(super) fn runs_file(&self, file: &Path) -> bool {
        let all_programs = self.submissions.iter().filter_map(|submission| submission.programs.as_ref());
        let mut programs = all_programs.flat_map(|programs| ALL.iter().filter_map(|it| programs.for_challenge(it)));
        programs.any(|Program { bin, arguments, .. }| {
            is_same_file(file, bin) || arguments.iter().any(|argument| is_same_file(file, argument.as_ref()))
        })
    }

    pub(super) const fn is_class(&self) -> bool {
        self.submissions.len() > 1
    }

    /// Returns the words that follow the name of a challenge to say whose it is, such as ` of ada`. A single submission
    /// needs none.
    pub(super) fn owner_clause(&self, submission: &Submission) -> String {
        if self.is_class() { format!(" of {}", submission.name) } else { String::new() }
    }

    /// Returns each pair of a submission and a challenge, in the order in which they run.
    pub(super) fn attempts(&self) -> impl Iterator<Item = (&Submission, &'static Challenge)> {
        self.submissions.iter().flat_map(|submission| self.challenges.iter().map(move |it| (submission, *it)))
    }

    /// Pairs each submission with its part of the `runs`, which has one run for each of the [attempts](Self::attempts).
    pub(super) fn by_submission<'a>(
        &'a self,
        runs: &'a [ChallengeRun],
    ) -> impl Iterator<Item = (&'a Submission, &'a [ChallengeRun])> {
        self.submissions.iter().zip(runs.chunks(self.challenges.len()))
    }
}

/// Finds the programs to test. Without a folder or a manifest, the only submission stands for the built-in nodes.
fn find_submissions(folders: &[PathBuf], manifest: Option<&Path>) -> Result<Vec<Submission>, ProgramsError> {
    let programs = match (folders, manifest) {
        ([], None) => None,
        ([], Some(file)) => Some(Programs::from_manifest(file)?),
        // The parser refuses `--manifest` together with `--bin-dir`.
        ([folder], _) => Some(Programs::in_folder(folder)?.non_empty()?),
        (folders, _) => return class_submissions(folders),
    };
    // A single submission needs a name only for its `JUnit` suite.
    Ok(vec![Submission { name: "gloomers.challenges".to_owned(), programs }])
}

/// Returns a submission for each folder, even if the folder has no programs.
fn class_submissions(folders: &[PathBuf]) -> Result<Vec<Submission>, ProgramsError> {
    let mut submissions = Vec::new();
    for (folder, name) in folders.iter().zip(distinct_parts(folders)) {
        submissions.push(Submission { name, programs: Some(Programs::in_folder(folder)?) });
    }
    Ok(submissions)
}

/// Strips the common parent folder from the paths, of which there must be at least one.
fn distinct_parts(paths: &[PathBuf]) -> Vec<String> {
    let common = common_parent(paths);
    let mut names = Vec::new();
    for path in paths {
        // Collecting the components removes a trailing slash.
        let distinct: PathBuf = path.strip_prefix(common).unwrap_or(path).components().collect();
        names.push(distinct.display().to_string());
    }
    names
}

/// Returns the deepest folder that contains all `paths`, or the empty path if there is none. `paths` must not be empty.
fn common_parent(paths: &[PathBuf]) -> &Path {
    let parents: Vec<&Path> = paths.iter().map(|path| path.parent().unwrap_or(Path::new(""))).collect();
    let contains_all = |folder: &&Path| parents.iter().all(|parent| parent.starts_with(folder));
    parents[0].ancestors().find(contains_all).unwrap_or(Path::new(""))
}

/// Returns the challenges that match any of the `requested` names, or all challenges if there are no names.
fn chosen(requested: &[String]) -> Result<Vec<&'static Challenge>, UnknownChallenge> {
    if requested.is_empty() {
        return Ok(ALL.iter().collect());
    }
    if let Some(unknown) = requested.iter().find(|name| names::first_match(name).is_none()) {
        return Err(UnknownChallenge(unknown.clone()));
    }
    let is_requested =
        |challenge: &&Challenge| names::program_names(challenge).iter().any(|name| requested.contains(name));
    Ok(ALL.iter().filter(is_requested).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submissions_are_named_after_the_distinct_parts_of_their_paths() {
        let names = |paths: [&str; 2]| distinct_parts(&paths.map(PathBuf::from));
        assert_eq!(names(["submissions/ada/", "submissions/ben/"]), ["ada", "ben"]);
        assert_eq!(names(["/class/ada/bin", "/class/ben/bin"]), ["ada/bin", "ben/bin"]);
        assert_eq!(names(["ada", "/class/ben"]), ["ada", "/class/ben"]);
        assert_eq!(names(["/class/ada", "ben"]), ["/class/ada", "ben"]);
        assert_eq!(names(["mine", "mine/old"]), ["mine", "mine/old"]);
    }

    #[test]
    fn challenges_are_chosen_by_name_number_or_workload() {
        let chosen = |names: &str| {
            let names: Vec<_> = names.split(',').map(str::to_owned).collect();
            chosen(&names).map(|challenges| challenges.iter().map(|challenge| challenge.name).collect::<Vec<_>>())
        };
        assert_eq!(chosen("3c,1"), Ok(vec!["1", "3c"]));
        assert_eq!(chosen("3"), Ok(vec!["3a", "3b", "3c", "3d", "3e"]));
        assert_eq!(chosen("g-counter,unique-ids"), Ok(vec!["2", "4"]));
        assert!(chosen("brodcast").is_err_and(|error| error.to_string().ends_with("did you mean \"broadcast\"?")));
    }
}
