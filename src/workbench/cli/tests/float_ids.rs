//! Tests that challenge 2 compares floats by their exact values.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_runtime::time::Time;
use serde_json::Value as Json;

use super::tapped_nodes::{Tap, config, run};

/// Replaces the ID in each reply with the text that `id_of` returns for the number of that reply.
struct FloatIds<F> {
    reply_count: u64,
    id_of: F,
}

impl<F: Fn(u64) -> String + Send + 'static> Tap for FloatIds<F> {
    fn on_reply(&mut self, line: &str, _now: Time) -> Option<String> {
        let mut reply: Json = serde_json::from_str(line).expect("a node prints JSON");
        *reply["body"].get_mut("id")? = "ID".into();
        self.reply_count += 1;
        Some(reply.to_string().replace(r#""ID""#, &(self.id_of)(self.reply_count)))
    }
}

fn verdict_with(id_of: impl Fn(u64) -> String + Send + 'static) -> Verdict {
    let test = config("--challenge 2 --rate 200 --time-limit 2 --seed 1");
    let (judgement, _) = run(&test, FloatIds { reply_count: 0, id_of });
    judgement.verdict()
}

/// Returns the float that lies `steps` representable values above `start`.
fn float_above(start: f64, steps: u64) -> f64 {
    f64::from_bits(start.to_bits() + steps)
}

#[test]
fn ids_that_differ_in_their_last_bit_are_unique() {
    for start in [1.0, 0.1, 1e-300, 1.7e9] {
        assert_eq!(verdict_with(move |number| format!("{:?}", float_above(start, number))), Verdict::True, "{start}");
    }
}

#[test]
fn a_float_that_is_written_in_two_ways_is_one_id() {
    // This float has the shortest form 1.0000000000000007.
    let repeated = float_above(1.0, 3);
    for other_spelling in [format!("{repeated:.30}"), "10.000000000000007e-1".to_owned()] {
        let id_of = move |number| match number {
            1 => format!("{repeated:?}"),
            2 => other_spelling.clone(),
            _ => format!("{number}.5"),
        };
        assert_eq!(verdict_with(id_of), Verdict::False);
    }
}
