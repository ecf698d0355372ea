//! Matches program names to challenges.
//!
//! A program can be named after a challenge (`3d`, `5c-far`), a challenge number (`3`) or a workload (`broadcast`).
//! Real file names often contain more than that: `maelstrom-broadcast-3c`, `challenge_3b`, `UniqueIds`,
//! `03d-efficient`.

use crate::cli::options::did_you_mean;
use crate::report::challenges::{ALL, Challenge};

/// Words that identify a workload, each paired with the workload's name.
const WORKLOADS: [(&str, &str); 14] = [
    ("echo", "echo"),
    ("unique", "unique-ids"),
    ("uniqueid", "unique-ids"),
    ("uniqueids", "unique-ids"),
    ("id", "unique-ids"),
    ("ids", "unique-ids"),
    ("broadcast", "broadcast"),
    ("counter", "g-counter"),
    ("gcounter", "g-counter"),
    ("kafka", "kafka"),
    ("log", "kafka"),
    ("txn", "txn-rw-register"),
    ("transaction", "txn-rw-register"),
    ("transactions", "txn-rw-register"),
];

/// Words that are ignored in a program name.
const FILLERS: &str = "maelstrom gossip glomers gloomers fly io challenge ch node generator generation g grow only \
                       style replicated rw register totally available";

/// Words from the titles of individual challenges. They are ignored if the name also has a challenge number.
const TITLES: &str = "single multi fault tolerant efficient part read committed uncommitted";

/// The challenge or workload that a program name refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParsedName {
    /// One of the names that [`program_names`] returns.
    pub(super) name: String,
    /// The number of unrecognized words in the program name. For example, `broadcast-3d-old` has one.
    pub(super) unknown_word_count: usize,
}

/// The reason why a program name matches no challenge.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NameError {
    #[error("the name is not recognized")]
    Unrecognized,
    /// The name combines a challenge with the workload of a different challenge.
    #[error("challenge {code} is {workload}")]
    WrongWorkload { code: String, workload: &'static str },
    #[error("there is no challenge {0}")]
    NoSuchChallenge(String),
}

/// A name in `--only` or in a manifest that refers to no challenge.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{}\" is not a challenge. Valid names are {}{}", .0, all_names().join(", "), did_you_mean(.0, &all_names()))]
pub(super) struct UnknownChallenge(pub(super) String);

/// Returns the workload of a challenge, which is the value of its `-w` option.
fn workload_of(challenge: &Challenge) -> &'static str {
    challenge.value("workload").unwrap_or_default()
}

/// Returns the program names that match a challenge, most specific first.
pub(super) fn program_names(challenge: &Challenge) -> Vec<String> {
    let workload = workload_of(challenge);
    // For `5c, far`, these are `5c` and `5`.
    let without_variant = challenge.name.split(',').next().unwrap_or_default();
    let number = without_variant.trim_end_matches(char::is_alphabetic);

    let mut names = vec![challenge.id()];
    for prefix in [without_variant, number] {
        // Challenges that share a prefix may have different workloads. A program that is named after the prefix is
        // assumed to implement the workload of the first of them.
        let first_with_prefix = ALL.iter().find(|other| other.name.starts_with(prefix));
        if first_with_prefix.map(workload_of) == Some(workload) {
            names.push(prefix.to_owned());
        }
    }
    names.push(workload.to_owned());
    names.extend(tutorial_name(workload).map(str::to_owned));
    names.dedup();
    names
}

/// Returns the tutorial's name for a workload's program, if it differs from the workload's name.
fn tutorial_name(workload: &str) -> Option<&'static str> {
    match workload {
        "g-counter" => Some("counter"),
        "txn-rw-register" => Some("txn"),
        _ => None,
    }
}

/// Returns the names to list in an error message: first the challenges, then the workloads.
fn all_names() -> Vec<&'static str> {
    // A name with a comma, such as `5c, far`, is a variant of another challenge.
    let challenges = ALL.iter().map(|challenge| challenge.name).filter(|name| !name.contains(','));
    let mut workloads: Vec<_> = ALL.iter().map(workload_of).collect();
    workloads.dedup();
    challenges.chain(workloads).collect()
}

/// Returns the first challenge that a name matches.
pub(super) fn first_match(name: &str) -> Option<&'static Challenge> {
    ALL.iter().find(|challenge| program_names(challenge).iter().any(|other| other == name))
}

/// Determines which challenge or workload a program name refers to.
pub(super) fn read(name: &str) -> Result<ParsedName, NameError> {
    let unprefixed = name.trim_prefix("maelstrom-");
    if first_match(unprefixed).is_some() {
        return Ok(ParsedName { name: unprefixed.to_owned(), unknown_word_count: 0 });
    }

    let NameWords { codes, workloads, unknown_word_count } = NameWords::classify(name);
    let are_all_words_known = unknown_word_count == 0;
    let matched_name = match (codes.as_slice(), workloads.as_slice()) {
        ([], [workload]) if are_all_words_known => (*workload).to_owned(),
        ([code], []) if are_all_words_known && first_match(code).is_some() => code.clone(),
        // If the code and the workload agree, unknown words are tolerated.
        ([code], [workload]) => {
            require_workload(code, workload)?;
            code.clone()
        }
        _ => return Err(NameError::Unrecognized),
    };
    Ok(ParsedName { name: matched_name, unknown_word_count })
}

/// Fails unless `code`, such as `3b`, refers to a challenge of the `named_workload`.
fn require_workload(code: &str, named_workload: &str) -> Result<(), NameError> {
    let challenge = first_match(code).ok_or_else(|| NameError::NoSuchChallenge(code.to_owned()))?;
    let workload = workload_of(challenge);
    if workload != named_workload {
        return Err(NameError::WrongWorkload { code: code.to_owned(), workload });
    }
    Ok(())
}

/// The words of a program name, by their meaning.
struct NameWords {
    /// The words that start with a digit, such as `3d`, without leading zeros.
    codes: Vec<String>,
    workloads: Vec<&'static str>,
    /// The number of unrecognized words.
    unknown_word_count: usize,
}

impl NameWords {
    /// Classifies each word of `name` as a challenge code such as `3b`, as a workload, or as unknown. [`FILLERS`] are
    /// ignored. [`TITLES`] are ignored only if the name contains a challenge code.
    fn classify(name: &str) -> Self {
        let mut codes = Vec::new();
        let mut workloads = Vec::new();
        let mut unknown_words = Vec::new();
        for word in words(name) {
            if let Some((_, workload)) = WORKLOADS.iter().find(|(known, _)| *known == word) {
                workloads.push(*workload);
            } else if word.starts_with(|first: char| first.is_ascii_digit()) {
                codes.push(word.trim_start_matches('0').to_owned());
            } else if !has_word(FILLERS, &word) {
                unknown_words.push(word);
            }
        }

        // Successive words may mean the same, as in `kafka-log`.
        codes.dedup();
        workloads.dedup();
        if !codes.is_empty() {
            unknown_words.retain(|word| !has_word(TITLES, word));
        }
        Self { codes, workloads, unknown_word_count: unknown_words.len() }
    }
}

fn has_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// Splits a name into lowercase words. For example, `challenge3b_UniqueIds` has four words.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for character in name.chars() {
        let starts_number = character.is_ascii_digit() && !previous.is_ascii_digit();
        let starts_capitalized_word = character.is_uppercase() && previous.is_lowercase();
        if starts_number || starts_capitalized_word {
            spaced.push(' ');
        }
        if character.is_alphanumeric() {
            spaced.extend(character.to_lowercase());
        } else {
            spaced.push(' ');
        }
        previous = character;
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_naming_styles_are_recognized() {
        for (names, meaning) in [
            ("echo maelstrom-echo 1-echo echo-1 challenge-1-echo Echo", &["echo", "1"][..]),
            (
                "unique-ids unique_id UniqueIds uniqueids unique-id-generation 2-unique-ids glomers-2",
                &["unique-ids", "2"],
            ),
            (
                "3b challenge-3b-broadcast challenge3b ch3b 03b gossip-glomers-3b broadcast_3b 3b-multi-node-broadcast",
                &["3b"],
            ),
            ("broadcast-3c maelstrom-broadcast-3c Broadcast3C broadcast-3c-old", &["3c"]),
            ("counter g-counter grow-only-counter gcounter challenge-4-counter", &["counter", "g-counter", "4"]),
            ("kafka kafka-log replicated-log kafka-style-log", &["kafka"]),
            ("kafka-log-5a 5a-log", &["5a"]),
            ("txn txn-rw-register transactions totally-available-transactions", &["txn", "txn-rw-register"]),
            ("txn-6a maelstrom-txn-6a", &["6a"]),
            ("5c-far maelstrom-5c-far", &["5c-far"]),
        ] {
            for name in names.split(' ') {
                let read = read(name).map(|parsed| parsed.name);
                assert!(read.as_ref().is_ok_and(|name| meaning.contains(&&**name)), "{name}: {read:?}");
            }
        }
    }

    #[test]
    fn ambiguous_and_unrelated_names_are_rejected() {
        for (name, why) in [
            ("broadcast-2", Some("challenge 2 is unique-ids")),
            ("broadcast-7", Some("there is no challenge 7")),
            ("3f", None),
            ("3d-printer", None),
            ("git-log", None),
            ("echo-broadcast", None),
            ("broadcast-3a-3b", None),
            ("README", None),
            ("maelstrom", None),
            ("", None),
        ] {
            assert_eq!(read(name).expect_err(name).to_string(), why.unwrap_or("the name is not recognized"), "{name}");
        }
    }
}
