//! Parses and formats what follows the nodes in an action that damages files, as in `bit-flip n1 seed 7 in wal`.

use std::path::{Component, Path};

use super::error::ActionError;
use crate::cluster::{Damage, DamageKind};

/// Splits the arguments of such an action into the names of the nodes and the damage.
pub(super) fn parse(kind: DamageKind, text: &str) -> Result<(&str, Damage), ActionError> {
    let (text, path) = text.split_once(" in ").map_or((text, None), |(text, path)| (text, Some(path.trim())));
    let (names, seed) = text.split_once(" seed ").map_or((text, None), |(names, seed)| (names, Some(seed.trim())));
    if path.is_some_and(|path| !Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))) {
        return Err(ActionError::usage("a path within the node's folder, without . or ..", "wipe n0 in data/wal"));
    }
    if seed.is_some() && kind == DamageKind::Wipe {
        return Err(ActionError::usage("no seed, because a wipe makes no choice", "wipe n0"));
    }
    let seed = seed.map_or(Ok(0), str::parse);
    let seed = seed.map_err(|_| ActionError::usage("a seed below 2^32", "bit-flip n0 seed 7"))?;
    Ok((names.trim(), Damage { kind, seed, path: path.map(str::to_owned) }))
}

/// Formats the seed and the path, each with a leading space.
pub(super) fn format(Damage { seed, path, .. }: &Damage) -> String {
    let seed = (*seed != 0).then(|| format!(" seed {seed}"));
    seed.into_iter().chain(path.iter().map(|path| format!(" in {path}"))).collect()
}
