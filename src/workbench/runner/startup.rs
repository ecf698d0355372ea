//! Asking all nodes something before the test: one after the other, as late as the machine makes it.

use gossip_gloomers_runtime::time::{Duration, Time};

/// Whom to ask when, and whose answer is awaited.
#[derive(Debug)]
pub(super) struct Greeting {
    /// By time, the latest first.
    due: Vec<(Time, usize)>,
    awaited: Vec<bool>,
}

impl Greeting {
    /// Asks so many nodes, each after a delay from `begun` on.
    pub(super) fn new(nodes: usize, begun: Time, mut delay: impl FnMut() -> Duration) -> Self {
        let mut due: Vec<_> = (0..nodes).map(|node| (begun + delay(), node)).collect();
        due.sort_unstable_by(|a, b| b.cmp(a));
        Self { due, awaited: vec![false; nodes] }
    }

    /// The next node that is to be asked by now.
    pub(super) fn next(&mut self, now: Time) -> Option<usize> {
        let (_, node) = self.due.pop_if(|(at, _)| *at <= now)?;
        self.awaited[node] = true;
        Some(node)
    }

    /// When the next one is to be asked.
    pub(super) fn next_due(&self) -> Option<Time> {
        self.due.last().map(|(at, _)| *at)
    }

    pub(super) fn on_answer(&mut self, node: usize) {
        self.awaited[node] = false;
    }

    /// The nodes that have been asked and have not answered.
    pub(super) fn awaited(&self) -> Vec<usize> {
        (0..self.awaited.len()).filter(|node| self.awaited[*node]).collect()
    }

    /// Whether all have answered.
    pub(super) fn is_over(&self) -> bool {
        self.due.is_empty() && !self.awaited.contains(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_asked_by_their_time_and_all_must_answer() {
        let mut delays = [30, 10, 20].map(Duration::from_millis).into_iter();
        let mut greeting = Greeting::new(3, Time::from_millis(5), || delays.next().expect("three"));
        assert_eq!(greeting.next(Time::from_millis(14)), None);
        assert_eq!(greeting.next_due(), Some(Time::from_millis(15)));
        let now = Time::from_millis(25);
        assert_eq!([greeting.next(now), greeting.next(now), greeting.next(now)], [Some(1), Some(2), None]);
        greeting.on_answer(1);
        assert_eq!(greeting.awaited(), [2]);
        greeting.on_answer(2);
        assert!(greeting.awaited().is_empty() && !greeting.is_over(), "one has not been asked");
        assert_eq!(greeting.next(Time::from_millis(35)), Some(0));
        greeting.on_answer(0);
        assert!(greeting.is_over());
    }
}
