//! Tests that the search says only what is true, and that a node's text cannot change the direction of the page's.

use std::fs;

use test_support::binary::can_trace_python;
use test_support::executables;
use test_support::run::Folder;

use crate::report::Store;
use crate::report::journey::failed_run;
use crate::report::page::{assert_holds, assert_no_errors, center_of, open_report, settle};

const EXAMPLES: &str = concat!(env!("REPOSITORY"), "/examples/challenges");

/// Tests a copy of `broadcast_once.py` in which `new` replaces `old`. Returns `None` if Python cannot be traced.
fn run_edited_example(old: &str, new: &str) -> Option<Store> {
    if !can_trace_python("the report of an edited example") {
        return None;
    }
    let store = Store { folder: Folder::new() };
    let source = fs::read_to_string(format!("{EXAMPLES}/broadcast_once.py")).expect("the example");
    assert!(source.contains(old), "{source}");
    executables::write(&store.folder.path().join("edited.py"), source.replace(old, new));
    fs::copy(format!("{EXAMPLES}/node.py"), store.folder.path().join("node.py")).expect("the library");
    store.test("-w broadcast --bin ./edited.py --node-count 2 --rate 20 --time-limit 2 --seed 1");
    Some(store)
}

#[test]
fn the_search_for_a_value_skips_the_fields_that_only_have_its_digits() {
    let fields = r#""entries": [{"seq": 1, "value": body["message"]}, {"seq": -1, "value": body["message"]}]"#;
    let sent = format!(r#""value": body["message"], "round": 1, "term": 77777, {fields}"#);
    let Some(store) = run_edited_example(r#""value": body["message"]"#, &sent) else { return };
    let Some(mut browser) = open_report(&store) else { return };
    browser.evaluate("search('value', '1')");
    let steps = browser.text("#journey ol");
    assert!(steps.contains(r#"broadcast has 1 in "message""#) && !steps.contains("round"), "{steps}");
    let news = "[...diagram.journey.messages].filter((i) => messages.types[messages.kind[i]] === 'news').length";
    assert_eq!(browser.evaluate(news), 1);
    assert!(browser.text("#found").contains("in a field that is not known to hold values"));

    // No client has sent this number, so it is found anywhere.
    browser.evaluate("search('value', '77777')");
    assert!(browser.text("#journey ol").contains(r#"news has 77777 in "term""#));
    assert_no_errors(&mut browser);
}

#[test]
fn a_message_to_a_crashed_node_is_not_called_delivered() {
    let crash = r#"values.add(body["value"]); assert body["value"] < 3"#;
    let Some(store) = run_edited_example(r#"values.add(body["value"])"#, crash) else { return };
    let trace = store.folder.run("trace").stdout;
    assert!(trace.contains(" was down"), "{trace}");

    let Some(mut browser) = open_report(&store) else { return };
    let after_crash = "(([node, time]) => [...messages.id.keys()].filter((i) => \
        messages.names[messages.dest[i]] === node && messages.sent[i] > time))(report.crashes[0])";
    let fates = format!("{after_crash}.map((i) => fateInWords(i))");
    assert_holds(&mut browser, &format!("{fates}.length > 0 && {fates}.every((it) => it.includes('had crashed'))"));
}

#[test]
fn characters_that_change_the_direction_of_text_are_escaped_everywhere() {
    let Some(store) = run_edited_example("sorted(values)", r#"[*values, "a\u202eb"]"#) else { return };
    let Some(mut browser) = open_report(&store) else { return };
    browser.evaluate("diagram.reveal(messages.kind.indexOf(messages.types.indexOf('read_ok')))");
    for selector in ["#results pre", "#message pre"] {
        assert!(browser.text(selector).contains(r"a\u202eb"), "{}", browser.text(selector));
    }
    assert!(!browser.text("main").contains('\u{202e}'));
}

#[test]
fn a_found_message_is_drawn_despite_a_filter_and_the_result_goes_with_the_next_finding() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.click(&center_of("#types button"));
    browser.evaluate("search('message', String(messages.id[messages.kind.indexOf(messages.types.indexOf('read'))]))");
    settle(&mut browser);
    assert_holds(&mut browser, "diagram.inView().includes(diagram.selected)");
    assert!(browser.text("#found").starts_with("Message "));
    browser.click(&center_of("#finding a"));
    settle(&mut browser);
    assert_eq!(browser.text("#found"), "");
    assert_no_errors(&mut browser);
}
