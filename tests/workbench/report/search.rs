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
fn a_number_in_another_field_is_listed_with_that_field_and_not_as_the_value() {
    // The nodes never pass on a value, but each message has a 1.
    let Some(store) = run_edited_example(r#""value": body["message"]"#, r#""value": -5, "seq": 1"#) else { return };
    let Some(mut browser) = open_report(&store) else { return };
    browser.evaluate("search('value', '1')");
    let steps = browser.text("#journey ol");
    assert!(steps.contains(r#"news has 1 in "seq""#) && steps.contains(r#"broadcast has 1 in "message""#), "{steps}");
    assert!(!steps.contains("value"), "{steps}");
    assert_no_errors(&mut browser);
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
