//! Latency of messages between servers (protocol §6.3).

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;

use super::jitter::stream;

/// The ID of the random stream reserved for latencies.
const LATENCY_STREAM: u64 = 0;

/// The shape of a latency distribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Every message takes exactly the mean latency.
    Constant,
    /// Uniform over whole milliseconds, from zero up to but excluding twice the mean.
    Uniform,
    /// Exponential, rounded down to whole milliseconds.
    Exponential,
}

/// A distribution of one-way latencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Latency {
    /// The distribution's shape.
    pub shape: Shape,
    /// The mean in milliseconds. Only [`Shape::Constant`] may have a mean of zero.
    pub mean_ms: u64,
}

impl Latency {
    /// Samples a latency, in whole milliseconds.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "latencies are small and are deliberately rounded down"
    )]
    pub(super) fn draw(self, rng: &mut ChaCha8Rng) -> Duration {
        Duration::from_millis(match self.shape {
            _ if self.mean_ms == 0 => 0,
            Shape::Constant => self.mean_ms,
            Shape::Uniform => rng.random_range(0..2 * self.mean_ms),
            Shape::Exponential => {
                // Inverse transform sampling. `1 - uniform` is never zero, so its logarithm is finite.
                let uniform: f64 = rng.random();
                (-(1.0 - uniform).ln() * self.mean_ms as f64) as u64
            }
        })
    }
}

/// Generates the latencies of the messages between servers, in the order in which the messages are sent.
#[derive(Debug)]
pub(super) struct Latencies {
    distribution: Latency,
    rng: ChaCha8Rng,
}

impl Latencies {
    /// Creates the generator that a test with this seed uses.
    pub(super) fn new(latency: Latency, seed: u64) -> Self {
        Self { distribution: latency, rng: stream(seed, LATENCY_STREAM) }
    }

    /// Returns the latency of the next message.
    pub(super) fn next_latency(&mut self) -> Duration {
        self.distribution.draw(&mut self.rng)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    fn mean(shape: Shape) -> f64 {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let latency = Latency { shape, mean_ms: 100 };
        let total: Duration = (0..20_000).map(|_| latency.draw(&mut rng)).sum();
        total.as_secs_f64() * 1e3 / 20_000.0
    }

    #[test]
    fn rounding_down_lowers_the_mean_by_half_a_millisecond() {
        assert!((mean(Shape::Constant) - 100.0).abs() < 1e-6);
        assert!((mean(Shape::Uniform) - 99.5).abs() < 1.5);
        assert!((mean(Shape::Exponential) - 99.5).abs() < 2.5);
    }
}
