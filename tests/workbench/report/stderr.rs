//! Tests how the report shows the nodes' stderr.

use test_support::binary::can_trace_python;

use crate::report::Store;
use crate::report::page::{assert_no_errors, open_report};

/// An echo node whose reader thread crashes on the fifth request.
const CRASHING_READER: &str = concat!(env!("REPOSITORY"), "/tests/explain/programs/echo_deaf.py");

#[test]
fn a_message_is_shown_with_the_stderr_that_its_receiver_wrote_on_delivery() {
    if !can_trace_python("the report of a program in virtual time") {
        return;
    }
    let store =
        Store::with_run(&format!("-w echo --node-count 2 --rate 3 --time-limit 5 --seed 1 --bin '{CRASHING_READER}'"));
    let Some(mut browser) = open_report(&store) else { return };
    assert!(browser.text("#remarks").contains("sent no reply in this history"), "{}", browser.text("#remarks"));
    // Select the message that arrived when the first stderr line was written, and later the node's previous message.
    browser.evaluate(
        "[deaf, { times: [died] }] = [...stderr.byLane][0]; \
         came = [...messages.sent.keys()].filter((i) => ends.dest[i] === deaf && scale.until[i] <= died); \
         diagram.selected = came.at(-1); describe(came.at(-1))",
    );
    let written = browser.text("#written pre");
    assert!(written.contains("Traceback (most recent call last):") && written.contains("KeyError: 0"), "{written}");
    assert!(browser.text("#written h4").contains(" wrote to stderr until "), "{}", browser.text("#written h4"));
    browser.evaluate("diagram.selected = came.at(-2); describe(came.at(-2))");
    assert!(browser.text("#written h4").contains(" wrote nothing to stderr until "), "{}", browser.text("#written h4"));
    let tooltip =
        browser.evaluate("diagram.show(died - 1e6, died + 1e6), stderr.at(diagram.x(died), diagram.y(deaf) + 3)");
    assert!(tooltip.as_str().is_some_and(|tooltip| tooltip.contains("Traceback")), "{tooltip}");
    assert_no_errors(&mut browser);
}
