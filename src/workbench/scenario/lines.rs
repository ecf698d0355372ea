//! Converts the actions of the nemesis into scenario lines that replay them.

use super::in_words;
use crate::cluster::Skew;
use crate::nemesis::{Effect, Grudges};

/// Returns the scenario lines that have this effect on these nodes.
pub fn lines(effect: &Effect, nodes: &[String]) -> Vec<String> {
    let names = |indices: &[usize]| indices.iter().map(|index| &*nodes[*index]).collect::<Vec<_>>().join(" ");
    match effect {
        Effect::Cut(grudges) => cut(grudges, names).into_iter().collect(),
        Effect::Kill(victims) if !victims.is_empty() => vec![format!("kill {}", names(victims))],
        Effect::Pause(victims) if !victims.is_empty() => vec![format!("pause {}", names(victims))],
        Effect::Kill(_) | Effect::Pause(_) => Vec::new(),
        Effect::Heal => vec!["heal".to_owned()],
        Effect::Start => vec!["start".to_owned()],
        Effect::Resume => vec!["resume".to_owned()],
        Effect::Slow(lags) => {
            lags.iter().map(|(node, lag)| format!("slow {} {}", nodes[*node], in_words(*lag))).collect()
        }
        Effect::EndSlow => vec!["end-slow".to_owned()],
        Effect::Skew(skews) => {
            skews.iter().map(|(node, skew)| format!("skew {} {}", nodes[*node], rate(*skew))).collect()
        }
        Effect::EndSkew => vec!["end-skew".to_owned()],
    }
}

/// Formats a clock skew, for example `1.05 +3600s`.
fn rate(Skew { faster_ppm, ahead }: Skew) -> String {
    let rate = 1.0 + f64::from(faster_ppm) / 1e6;
    if ahead.is_zero() { format!("{rate:.6}") } else { format!("{rate:.6} +{}", in_words(ahead)) }
}

/// Formats a partition by its sides if it is symmetric, and as one-way partitions otherwise. Returns `None` if no
/// messages are dropped.
fn cut(grudges: &Grudges, names: impl Fn(&[usize]) -> String) -> Option<String> {
    // Group the nodes that drop messages from the same senders. Each entry is (senders, nodes).
    let mut groups: Vec<(Vec<usize>, Vec<usize>)> = Vec::new();
    for (node, refused) in grudges.iter().enumerate().filter(|(_, refused)| !refused.is_empty()) {
        let mut refused = refused.clone();
        refused.sort_unstable();
        match groups.iter_mut().find(|(other, _)| *other == refused) {
            Some((_, group)) => group.push(node),
            None => groups.push((refused, vec![node])),
        }
    }
    let refuses_all_others = |(refused, group): &(Vec<usize>, Vec<usize>)| {
        let mut others: Vec<_> =
            groups.iter().flat_map(|(_, other)| other).filter(|node| !group.contains(node)).collect();
        others.sort_unstable();
        refused.iter().eq(others)
    };
    let (mark, parts): (_, Vec<_>) = if groups.iter().all(refuses_all_others) {
        (" | ", groups.iter().map(|(_, group)| names(group)).collect())
    } else {
        let one_way = |(refused, group): &(Vec<usize>, Vec<usize>)| format!("{} > {}", names(refused), names(group));
        (", ", groups.iter().map(one_way).collect())
    };
    (!parts.is_empty()).then(|| format!("cut {}", parts.join(mark)))
}

#[cfg(test)]
mod tests {
    use chacha20::ChaCha8Rng;
    use rand::SeedableRng as _;

    use super::*;
    use crate::nemesis::{Fault, Nemesis, NemesisAction};
    use crate::scenario::Action;

    #[test]
    fn scenario_lines_replay_every_nemesis_action() {
        let nodes: Vec<String> = (0..5).map(|node| format!("n{node}")).collect();
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        for fault in Fault::ALL {
            let mut nemesis = Nemesis::new(&[fault]);
            for _ in 0..60 {
                let NemesisAction { effect, .. } = nemesis.next_action(0, nodes.len(), &mut rng);
                let lines = lines(&effect, &nodes);
                let again: Vec<_> = lines
                    .iter()
                    .map(|line| match Action::parse(line, &nodes) {
                        Ok(Action::Fault(action)) => action.effect,
                        other => panic!("{line}: {other:?}"),
                    })
                    .collect();
                let sorted = |indices: &Vec<usize>| {
                    let mut indices = indices.clone();
                    indices.sort_unstable();
                    indices
                };
                let is_same = match (&effect, &again[..]) {
                    (Effect::Cut(grudges), [Effect::Cut(again)]) => {
                        grudges.iter().map(sorted).eq(again.iter().cloned())
                    }
                    (Effect::Kill(victims), [Effect::Kill(again)])
                    | (Effect::Pause(victims), [Effect::Pause(again)]) => sorted(victims) == *again,
                    (Effect::Slow(lags), again) => {
                        lags.iter().map(|lag| Effect::Slow(vec![*lag])).eq(again.iter().cloned())
                    }
                    (Effect::Skew(skews), again) => {
                        skews.iter().map(|skew| Effect::Skew(vec![*skew])).eq(again.iter().cloned())
                    }
                    (effect, [again]) => effect == again,
                    (Effect::Cut(grudges), _) => grudges.iter().all(Vec::is_empty),
                    (_, _) => false,
                };
                assert!(is_same, "{effect:?}: {lines:?}");
            }
        }
    }
}
