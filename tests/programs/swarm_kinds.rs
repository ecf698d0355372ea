//! Runs swarms on a node with a common bug and a rarer one, which the common one must not hide.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use super::swarm::{shell, text};
use super::{can_trace, mentions};
use crate::executables;

/// Breaks more facts at `init` than a signature names. At its third echo, it runs its argument.
const NODE: &str = r#"count=0
while read -r line; do
    id=${line#*\"msg_id\":} client=${line#*\"src\":\"} echo=${line#*\"echo\":\"}
    [ $count != 3 ] || eval "$1"
    body="\"type\":\"echo_ok\",\"echo\":\"${echo%%\"*}\""
    if [ $count = 0 ]; then
        body='"type":"init_ok"'
        for name in a b c; do printf '@fact agree common-%s = %s\n' $name 1 $name 2 >&2; done
    fi
    count=$((count + 1))
    echo "{\"src\":\"n0\",\"dest\":\"${client%%\"*}\",\"body\":{$body,\"in_reply_to\":${id%%[!0-9]*}}}"
done"#;

const SWARM: &str = "gloomers swarm -w echo --bin ./node --node-count 1 --time-limit 1 --rate 20 --nemesis none \
                     --processors 1 --jitter none --latency 0 --jobs 1 --seeds 2 --quiet";

fn folder() -> Option<TempDir> {
    let folder = can_trace().then(|| tempfile::tempdir().expect("a temporary folder"))?;
    executables::script(&folder.path().join("node"), NODE);
    Some(folder)
}

fn run(folder: &TempDir, line: &str, status: i32) -> String {
    let output = shell(folder.path(), line);
    assert_eq!(output.status.code(), Some(status), "{line}: {}", text(&output));
    text(&output)
}

fn read(folder: &TempDir, file: &str) -> String {
    fs::read_to_string(folder.path().join(file)).expect("the swarm has written the file")
}

#[test]
fn a_kind_that_is_not_the_first_finding_is_shrunk_and_shown_in_every_format() {
    for (bug, kind, finding) in [
        (r#"printf "@fact agree rare = %s\n" 1 2 >&2"#, "facts:agree-rare", "`rare`"),
        ("echo=wrong", "workload:", "wrong echo"),
        ("echo oops >&2; exit 3", "crashed:oops", "crashed"),
        ("while read -r line; do :; done; exit", "progress:", "n0"),
    ] {
        let Some(folder) = folder() else { return };
        let printed = run(&folder, &format!("{SWARM} --known 'facts:agree-common*' --json all.json -- '{bug}'"), 1);
        let report: Value = serde_json::from_str(&read(&folder, "all.json")).expect("JSON");
        let failure = &report["failures"][0];
        let mut all = failure["also_shrunk"].as_array().into_iter().flatten().chain([&failure["shrunk"]]);
        let shrunk = all.find(|it| it["kind"].to_string().contains(kind)).expect(&printed);
        assert!(shrunk["finding"][0].to_string().contains(finding), "{printed}");
        assert!(shrunk["plan"].to_string().matches("invoke").count() <= 4, "{printed}");
        let merged = run(&folder, "gloomers swarm merge all.json --markdown all.md --junit all.xml", 1);
        for text in [printed, merged, read(&folder, "all.md"), read(&folder, "all.xml")] {
            let parts = [kind, finding, "this plan reproduces", "gloomers regress ", "facts:agree-common-c"];
            assert!(parts.iter().all(|part| mentions(&text, part)), "{text}");
        }
    }
}

#[test]
fn each_kind_of_one_seed_gets_its_own_regression_test() {
    let Some(folder) = folder() else { return };
    run(&folder, &format!("{SWARM} --known facts:agree-common-a --corpus kept"), 1);
    let corpus = read(&folder, "kept");
    assert_eq!(["`common-a`", "`common-b`", "`common-c`"].map(|name| corpus.matches(name).count()), [0, 1, 1]);
}

#[test]
fn known_kinds_neither_stop_nor_fail_a_swarm_and_a_misspelled_one_is_noted() {
    let Some(folder) = folder() else { return };
    fs::write(folder.path().join("known.toml"), "known = ['facts:agree-common*', 'flod']").expect("a file");
    let text = run(&folder, &format!("{SWARM} --until-failure --config known.toml --junit all.xml"), 0);
    let parts = ["failures 2 (2 known)", "2 tests facts:agree-common-b (known)", "--known flod matches no failure"];
    assert!(parts.iter().all(|part| mentions(&text, part)), "{text}");
    assert_eq!(read(&folder, "all.xml").matches("<skipped").count(), 3);
}

#[test]
fn a_known_kind_does_not_hide_a_fact_that_cannot_be_read() {
    let Some(folder) = folder() else { return };
    let text = run(&folder, &format!("{SWARM} --known 'facts:*' -- 'echo @fact agree leader >&2'"), 2);
    assert!(mentions(&text, "a fact needs a key and a value"), "{text}");
}
