//! Runs a test with many seeds.

/// A guard that prints the command to replay a seed if the test panics.
struct Replay {
    test_name: &'static str,
    seed: u64,
}

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {0}: SEED={0} cargo test --test replicas {1}", self.seed, self.test_name);
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().and_then(|number| number.parse().ok())
}

/// Runs `test` once for each seed. The environment variable `SEEDS` overrides the number of seeds, `FIRST_SEED` sets
/// the first one, and `SEED` selects a single seed. `test_name` appears in the replay command.
pub(crate) fn each_seed(test_name: &'static str, default_seeds: u64, mut test: impl FnMut(u64)) {
    let first_seed = number("FIRST_SEED").unwrap_or(0);
    let seeds = match number("SEED") {
        Some(seed) => seed..seed + 1,
        None => first_seed..first_seed + number("SEEDS").unwrap_or(default_seeds),
    };
    for seed in seeds {
        let _replay = Replay { test_name, seed };
        test(seed);
    }
}
