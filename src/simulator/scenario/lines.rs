//! Converts nemesis actions into scenario lines that replay them.

use super::format_duration;
use crate::cluster::Skew;
use crate::nemesis::{Fault, FaultEffect, Grudges};

/// Returns the scenario lines that have this effect on these nodes.
pub fn lines(effect: &FaultEffect, nodes: &[String]) -> Vec<String> {
    let names = |indices: &[usize]| indices.iter().map(|index| &*nodes[*index]).collect::<Vec<_>>().join(" ");
    match effect {
        FaultEffect::Partition(grudges) => cut(grudges, names).into_iter().collect(),
        FaultEffect::Kill(victims) if !victims.is_empty() => vec![format!("kill {}", names(victims))],
        FaultEffect::Pause(victims) if !victims.is_empty() => vec![format!("pause {}", names(victims))],
        FaultEffect::Kill(_) | FaultEffect::Pause(_) => Vec::new(),
        FaultEffect::Heal => vec!["heal".to_owned()],
        FaultEffect::Restart => vec!["start".to_owned()],
        FaultEffect::Resume => vec!["resume".to_owned()],
        FaultEffect::Slow(lags) => {
            lags.iter().map(|(node, lag)| format!("slow {} {}", nodes[*node], format_duration(*lag))).collect()
        }
        FaultEffect::EndSlow => vec!["end-slow".to_owned()],
        FaultEffect::Skew(skews) => {
            skews.iter().map(|(node, skew)| format!("skew {} {}", nodes[*node], rate(*skew))).collect()
        }
        FaultEffect::EndSkew => vec!["end-skew".to_owned()],
        FaultEffect::SkewBack { node, faster_ppm, back } => {
            let rate = rate(Skew { faster_ppm: *faster_ppm, ..Skew::default() });
            vec![format!("skew {} {rate} -{}", nodes[*node], format_duration(*back))]
        }
        FaultEffect::ClockBack(jumps) => {
            jumps.iter().map(|(node, back)| format!("clock-back {} {}", nodes[*node], format_duration(*back))).collect()
        }
        FaultEffect::EndClockBack => vec!["end-clock-back".to_owned()],
        FaultEffect::Disk(_, victims) if victims.is_empty() => Vec::new(),
        FaultEffect::Disk(fault, victims) => vec![format!("{} {}", Fault::Disk(*fault).name(), names(victims))],
        FaultEffect::EndDisk(fault) => vec![format!("end-{}", Fault::Disk(*fault).name())],
    }
}

/// Formats a clock skew, for example `1.05 +3600s`.
fn rate(Skew { faster_ppm, ahead }: Skew) -> String {
    let rate = 1.0 + f64::from(faster_ppm) / 1e6;
    if ahead.is_zero() { format!("{rate:.6}") } else { format!("{rate:.6} +{}", format_duration(ahead)) }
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
    use crate::nemesis::{Nemesis, NemesisAction};
    use crate::scenario::ScenarioAction;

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
                    .map(|line| match ScenarioAction::parse(line, &nodes) {
                        Ok(ScenarioAction::Fault(action)) => action.effect,
                        other => panic!("{line}: {other:?}"),
                    })
                    .collect();
                let sorted = |indices: &Vec<usize>| {
                    let mut indices = indices.clone();
                    indices.sort_unstable();
                    indices
                };
                let is_same = match (&effect, &again[..]) {
                    (FaultEffect::Partition(grudges), [FaultEffect::Partition(again)]) => {
                        grudges.iter().map(sorted).eq(again.iter().cloned())
                    }
                    (FaultEffect::Kill(victims), [FaultEffect::Kill(again)])
                    | (FaultEffect::Pause(victims), [FaultEffect::Pause(again)]) => sorted(victims) == *again,
                    (FaultEffect::Slow(lags), again) => {
                        lags.iter().map(|lag| FaultEffect::Slow(vec![*lag])).eq(again.iter().cloned())
                    }
                    (FaultEffect::Skew(skews), again) => {
                        skews.iter().map(|skew| FaultEffect::Skew(vec![*skew])).eq(again.iter().cloned())
                    }
                    (FaultEffect::ClockBack(jumps), again) => {
                        jumps.iter().map(|jump| FaultEffect::ClockBack(vec![*jump])).eq(again.iter().cloned())
                    }
                    (effect, [again]) => effect == again,
                    (FaultEffect::Partition(grudges), _) => grudges.iter().all(Vec::is_empty),
                    (_, _) => false,
                };
                assert!(is_same, "{effect:?}: {lines:?}");
            }
        }
    }
}
