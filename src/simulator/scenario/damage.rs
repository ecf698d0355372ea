//! Parses and formats what follows the nodes in an action that damages files, as in `bit-flip n1 seed 7 in wal`.

use std::path::{Component, Path};

use super::error::ActionError;
use crate::cluster::{Damage, DamageKind};

/// The seed of an action that states none.
const DEFAULT_SEED: u32 = 0;

/// Splits arguments of the form `NODES [seed N] [in PATH]` into the names of the nodes and the damage.
pub(super) fn parse(kind: DamageKind, text: &str) -> Result<(&str, Damage), ActionError> {
    let (before_path, path) = split_clause(text, " in ");
    if path.is_some_and(|path| !is_within_folder(path)) {
        return Err(ActionError::usage("a path within the node's folder, without . or ..", "wipe n0 in data/wal"));
    }

    let (names, seed_text) = split_clause(before_path, " seed ");
    let seed = match seed_text {
        Some(_) if kind == DamageKind::Wipe => {
            return Err(ActionError::usage("no seed, because a wipe makes no choice", "wipe n0"));
        }
        Some(digits) => digits.parse().map_err(|_| ActionError::usage("a seed below 2^32", "bit-flip n0 seed 7"))?,
        None => DEFAULT_SEED,
    };
    Ok((names.trim(), Damage { kind, seed, path: path.map(str::to_owned) }))
}

/// Returns the text before `keyword`, and the trimmed text after it if the keyword occurs.
fn split_clause<'a>(text: &'a str, keyword: &str) -> (&'a str, Option<&'a str>) {
    match text.split_once(keyword) {
        Some((before, value)) => (before, Some(value.trim())),
        None => (text, None),
    }
}

fn is_within_folder(path: &str) -> bool {
    Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

/// Formats the seed and the path, each with a leading space.
pub(super) fn format(Damage { seed, path, .. }: &Damage) -> String {
    let seed_clause = if *seed == DEFAULT_SEED { String::new() } else { format!(" seed {seed}") };
    match path {
        Some(path) => format!("{seed_clause} in {path}"),
        None => seed_clause,
    }
}
