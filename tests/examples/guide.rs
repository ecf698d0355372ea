//! Runs the examples of the guide as programs in virtual time.

use std::process::Command;

use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};
use test_support::{binary, built};

/// The outcome of a command of `gloomers`.
struct Run {
    has_passed: bool,
    stdout: String,
    folder: Folder,
}

impl Run {
    /// Runs `gloomers` with `arguments` on an example. Returns `None` and reports a skip if tracing is forbidden.
    fn of(example: &str, arguments: &str) -> Option<Self> {
        if !binary::can_trace("the examples in virtual time") {
            return None;
        }
        let folder = Folder::new();
        let mut command = folder.command();
        command.args(arguments.split(' ')).arg("--bin").arg(built::example(example));
        let Outcome { status, stdout, .. } = Outcome::of(&mut command);
        Some(Self { has_passed: status == 0, stdout, folder })
    }

    fn test(example: &str, options: &str) -> Option<Self> {
        Self::of(example, &format!("test --quiet --virtual-time --seed 1 {options}"))
    }

    fn stored(&self, file: &str) -> String {
        std::fs::read_to_string(self.folder.path().join("store/latest").join(file)).expect(&self.stdout)
    }
}

#[test]
fn the_examples_of_the_guide_pass_their_swarms() {
    for line in include_str!("guide.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, options) = line.split_once(' ').expect("a name and options");
        let Some(run) = Run::of(name, &format!("swarm --seeds 4 {options}")) else { return };
        assert!(run.has_passed, "{line}: {}", run.stdout);
    }
}

#[test]
fn the_gossip_of_the_guide_meets_challenges_3d_and_3e() {
    let Some(run) = Run::test("batched_gossip", "--challenge 3d") else { return };
    assert!(run.has_passed, "{}", run.stdout);
    assert!(mentions(&run.stdout, "challenge 3d met") && mentions(&run.stdout, "challenge 3e met"), "{}", run.stdout);
}

#[test]
fn an_example_with_a_lock_of_tokio_is_deterministic() {
    let options = "-w unique-ids --node-count 1 --concurrency 10 --rate 500 --latency 20 --time-limit 2 \
                   --availability total --check-determinism";
    let Some(run) = Run::test("ids_in_blocks", options) else { return };
    assert!(run.has_passed && run.stored("results.json").contains("the same seed reproduces it"), "{}", run.stdout);
}

#[test]
fn an_example_that_calls_a_service_in_init_starts_even_if_every_call_is_lost() {
    let options = "-w unique-ids --node-count 1 --time-limit 2 --loss 1 --experiments 0";
    let Some(run) = Run::test("ids_in_blocks", options) else { return };
    assert!(run.stored("history.edn").contains(":generate"), "{}", run.stdout);
}

#[test]
fn the_option_of_an_async_node_is_in_its_help_and_is_checked() {
    let program = built::example("batched_gossip");
    let run = |arguments: &[&str]| Command::new(&program).args(arguments).output().expect("run the example");
    assert!(String::from_utf8_lossy(&run(&["--help"]).stdout).contains("  --tick-ms N\n"));
    assert!(run(&["--tick-ms", "50"]).status.success());
    assert_eq!(run(&["--tick-ms", "x"]).stderr, b"error: expected --tick-ms and a positive number (see --help)\n");
}
