//! Runs swarms on a node with a common bug and a rarer one, which the common one must not hide.

use std::fs;

use serde_json::Value;
use test_support::executables;
use test_support::run::Folder;

use super::{can_trace, mentions};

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

fn folder() -> Option<Folder> {
    let folder = can_trace().then(Folder::new)?;
    executables::script(&folder.path().join("node"), NODE);
    Some(folder)
}

#[test]
fn a_kind_that_is_not_the_first_finding_is_shrunk_and_shown_in_every_format() {
    for (bug, kind, finding) in [
        (r#"printf "@fact agree rare = %s\n" 1 2 >&2"#, "facts:agree-rare", "`rare`"),
        ("echo=wrong", "workload:", "wrong echo"),
        ("echo oops >&2; exit 3", "crashed:exit-3", "crashed"),
        ("while read -r line; do :; done; exit", "progress:", "n0"),
    ] {
        let Some(folder) = folder() else { return };
        let printed = folder
            .shell(&format!("{SWARM} --known 'facts:agree-common*' --json-file all.json -- '{bug}'"))
            .expect_status(1);
        let report: Value = serde_json::from_str(&folder.read("all.json")).expect("JSON");
        let failures = report["failures"].as_array().expect("a list").iter();
        let mut all = failures.flat_map(|it| it["also_shrunk"].as_array().into_iter().flatten().chain([&it["shrunk"]]));
        let shrunk = all.find(|it| it["kind"].to_string().contains(kind)).expect(&printed);
        assert!(shrunk["finding"][0].to_string().contains(finding), "{printed}");
        assert!(shrunk["plan"].to_string().matches("invoke").count() <= 4, "{printed}");
        let merged =
            folder.shell("gloomers swarm merge all.json --markdown-file all.md --junit all.xml").expect_status(1);
        for text in [printed, merged, folder.read("all.md"), folder.read("all.xml")] {
            let parts = [kind, finding, "this plan reproduces", "gloomers regress ", "facts:agree-common-c"];
            assert!(parts.iter().all(|part| mentions(&text, part)), "{text}");
        }
    }
}

#[test]
fn each_kind_of_one_seed_gets_its_own_regression_test() {
    for options in ["", "--no-shrink"] {
        let Some(folder) = folder() else { return };
        folder.shell(&format!("{SWARM} --known facts:agree-common-a --corpus kept {options}")).expect_status(1);
        let corpus = folder.read("kept");
        // A test names its fact in its finding and among its needs.
        let count =
            |name| [format!("`common-{name}`"), format!("fact common-{name}")].map(|it| corpus.matches(&it).count());
        assert_eq!(["a", "b", "c"].map(count), [[0; 2], [1; 2], [1; 2]], "{corpus}");
    }
}

#[test]
fn a_known_crash_does_not_hide_an_anomaly_in_the_history() {
    // n1 crashes at its first request. n0 answers writes with its first argument, and reads with its second.
    let node = r#"while read -r line; do
        id=${line#*\"msg_id\":} client=${line#*\"src\":\"} node=${line#*\"dest\":\"}
        case $line in
            *'"init"'*) body='"init_ok"' ;;
            *'"dest":"n1"'*) echo oops >&2; exit 3 ;;
            *'"write"'*) body=$1 ;;
            *'"read"'*) body=$2 ;;
            *) body='"error","code":20' ;;
        esac
        echo "{\"src\":\"${node%%\"*}\",\"dest\":\"${client%%\"*}\",\"body\":{\"type\":$body,\
            \"in_reply_to\":${id%%[!0-9]*}}}"
    done"#;
    let Some(folder) = folder() else { return };
    executables::script(&folder.path().join("node"), node);
    let swarm = SWARM.replace("echo", "lin-kv").replace("count 1", "count 2").replace("rate 20", "rate 200")
        + " --known crashed:exit-3 --no-shrink";
    folder.shell(&format!(r#"{swarm} -- '"error","code":11' '"error","code":11'"#)).expect_status(2);
    for (read, kind, finding) in [
        (r#""read_ok","value":-1"#, "2 tests workload:", "not linearizable"),
        (r#""error","code":20"#, "2 tests gloomers:vanished", "vanished"),
    ] {
        let printed = folder.shell(&format!(r#"{swarm} -- '"write_ok"' '{read}'"#)).expect_status(1);
        assert!([kind, "2 tests crashed:exit-3"].iter().all(|it| mentions(&printed, it)), "{printed}");
        let command = printed.lines().find(|line| line.trim().starts_with("gloomers test")).expect("a command");
        let replayed = folder.shell(&command.replacen(" test", " test --experiments 0", 1)).expect_status(255);
        assert!(mentions(&replayed, finding) && mentions(&replayed, "the history has an anomaly"), "{replayed}");
    }
}

#[test]
fn known_kinds_neither_stop_nor_fail_a_swarm_and_a_misspelled_one_is_noted() {
    let Some(folder) = folder() else { return };
    fs::write(folder.path().join("known.toml"), "known = ['facts:agree-common*', 'flod']").expect("a file");
    let text = folder.shell(&format!("{SWARM} --until-failure --config known.toml --junit all.xml")).expect_status(0);
    let parts = ["failures 2 (2 known)", "2 tests facts:agree-common-b (known)", "--known flod matches no failure"];
    assert!(parts.iter().all(|part| mentions(&text, part)), "{text}");
    assert_eq!(folder.read("all.xml").matches("<skipped").count(), 3);
}

#[test]
fn the_regression_test_of_a_new_kind_passes_after_its_fix_while_a_known_kind_remains() {
    let Some(folder) = folder() else { return };
    let bug = |values| fs::write(folder.path().join("bug"), format!("printf '@fact agree rare = %s\\n' {values} >&2"));
    bug("1 2").expect("a file");
    fs::write(folder.path().join("known.toml"), "known = ['facts:agree-common-a']").expect("a file");
    let known = "--config known.toml --known facts:agree-common-b,facts:agree-common-c";
    let printed = folder.shell(&format!("{SWARM} {known} --corpus kept -- \". '$PWD/bug'\"")).expect_status(1);
    let command = printed.lines().find(|line| line.trim().starts_with("gloomers regress")).expect(&printed);
    assert!(folder.shell(command).expect_status(1).contains("`rare`"));
    bug("1 1").expect("a file");
    assert!(mentions(&folder.shell(command).expect_status(0), "the known failure facts:agree-common-a"));
    let without_fact = folder.shell(&format!("{SWARM} {known} --corpus kept")).expect_status(2);
    assert!(mentions(&without_fact, "the fact `rare`, which no program reported"), "{without_fact}");
}

#[test]
fn a_known_kind_does_not_hide_a_fact_that_cannot_be_read() {
    let Some(folder) = folder() else { return };
    let text = folder.shell(&format!("{SWARM} --known 'facts:*' -- 'echo @fact agree leader >&2'")).expect_status(2);
    assert!(mentions(&text, "a fact needs a key and a value"), "{text}");
}
