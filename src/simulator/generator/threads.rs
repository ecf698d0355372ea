//! The client threads of a test, as a generator sees them (protocol §9).

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

/// Tracks which client threads are free, and picks the next one.
#[derive(Debug, Clone)]
pub struct Threads {
    free: Vec<bool>,
    /// The round-robin position. It advances with each client operation, modulo the thread count plus one, because
    /// Jepsen also gives the nemesis a turn.
    pointer: usize,
}

impl Threads {
    /// Creates `count` threads, all of them free.
    pub fn new(count: usize) -> Self {
        Self { free: vec![true; count], pointer: 0 }
    }

    /// Returns the number of threads.
    pub fn count(&self) -> usize {
        self.free.len()
    }

    pub fn any_free(&self) -> bool {
        self.free.contains(&true)
    }

    pub fn all_free(&self) -> bool {
        !self.free.contains(&false)
    }

    pub fn is_free(&self, thread: usize) -> bool {
        self.free.get(thread).is_some_and(|free| *free)
    }

    /// Returns the first free thread at or after the round-robin position. Most workloads pick threads this way.
    pub fn round_robin(&self) -> Option<usize> {
        self.round_robin_of(|_| true)
    }

    /// Like [`Self::round_robin`], but considers only the threads that satisfy `is_eligible`.
    pub fn round_robin_of(&self, is_eligible: impl Fn(usize) -> bool) -> Option<usize> {
        let count = self.free.len();
        let mut in_turn = (self.pointer..count).chain(0..self.pointer.min(count));
        in_turn.find(|&thread| self.free[thread] && is_eligible(thread))
    }

    /// Picks a free thread uniformly at random, as Jepsen does when each thread has its own operation generator.
    pub fn uniform(&self, rng: &mut ChaCha8Rng) -> Option<usize> {
        let free_count = self.free.iter().filter(|free| **free).count();
        if free_count == 0 {
            return None;
        }
        let chosen = rng.random_range(0..free_count);
        (0..self.free.len()).filter(|&thread| self.free[thread]).nth(chosen)
    }

    /// Returns a copy in which only the threads that satisfy `is_eligible` can be free.
    #[must_use]
    pub fn only(&self, is_eligible: impl Fn(usize) -> bool) -> Self {
        let free = self.free.iter().enumerate().map(|(thread, free)| *free && is_eligible(thread)).collect();
        Self { free, pointer: self.pointer }
    }

    /// Marks a client thread as busy, and advances the round-robin position. The extra position is the nemesis's turn.
    pub fn begin(&mut self, thread: usize) {
        self.free[thread] = false;
        self.pointer = (self.pointer + 1) % (self.free.len() + 1);
    }

    /// Marks a client thread as free.
    pub fn end(&mut self, thread: usize) {
        self.free[thread] = true;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn the_round_robin_includes_a_turn_for_the_nemesis() {
        let mut threads = Threads::new(3);
        let turns: Vec<_> = (0..10)
            .map(|_| {
                let thread = threads.round_robin().expect("all are free");
                threads.begin(thread);
                threads.end(thread);
                thread
            })
            .collect();
        assert_eq!(turns, [0, 1, 2, 0, 0, 1, 2, 0, 0, 1]);
    }

    #[test]
    fn a_busy_thread_is_skipped() {
        let mut threads = Threads::new(3);
        threads.begin(0);
        threads.begin(1);
        assert_eq!(threads.round_robin(), Some(2));
        threads.begin(2);
        assert_eq!((threads.round_robin(), threads.any_free()), (None, false));
        threads.end(1);
        assert_eq!(threads.uniform(&mut ChaCha8Rng::seed_from_u64(1)), Some(1));
    }
}
