//! Tests that every drawn message can be opened, and that the diagram's controls obey its filters.

use test_support::patience::poll_until;

use crate::report::Store;
use crate::report::browser::Browser;
use crate::report::journey::failed_run;
use crate::report::page::{assert_holds, assert_no_errors, center_of, open_report, settle};

/// A run whose diagram is about as tall as the window.
const TALL: &str = "-w broadcast --node-count 25 --time-limit 2 --rate 10 --latency 100 --seed 1";

/// Clicks the filter button whose first word is `name`.
fn press(browser: &mut Browser, name: &str) {
    let buttons = "[...document.querySelectorAll('fieldset button')]";
    browser.evaluate(&format!("{buttons}.find((it) => it.textContent.split(' ')[0] === '{name}').click()"));
    settle(browser);
}

#[test]
fn a_message_outside_the_open_finding_can_be_picked() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.evaluate(
        "middle = (i) => (([x1, y1, x2, y2]) => [(x1 + x2) / 2, (y1 + y2) / 2])(diagram.ends(i)); \
         isApart = (i) => [...diagram.journey.messages].every((other) => diagram.distance(other, ...middle(i)) > 2); \
         gray = diagram.inView().filter(isApart)",
    );
    assert_holds(&mut browser, "gray.length > 0");
    assert_holds(&mut browser, "gray.every((i) => diagram.distance(diagram.hit(...middle(i)), ...middle(i)) < 0.01)");
}

#[test]
fn the_next_message_obeys_a_filter_and_skips_no_match() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.click(&center_of("#zoom-all"));
    browser.click(&center_of("#next"));
    press(&mut browser, "read_ok");
    for place in 0..2 {
        browser.click(&center_of("#next"));
        assert_holds(&mut browser, &format!("diagram.selected === diagram.chosen[{place}]"));
    }
    browser.click(&center_of("#previous"));
    assert_holds(&mut browser, "diagram.selected === diagram.chosen[0]");

    // A finding is shown in full, whatever was filtered before.
    browser.click(&center_of("#finding a"));
    settle(&mut browser);
    assert_holds(&mut browser, "diagram.highlighted().length === diagram.journey.messages.size");
    assert_holds(&mut browser, "document.querySelector('#types [aria-pressed=true]') === null");
    assert_no_errors(&mut browser);
}

#[test]
fn the_whole_run_includes_the_final_reads_unless_clients_are_excluded() {
    let store = Store::with_run(TALL);
    let Some(mut browser) = open_report(&store) else { return };
    browser.click(&center_of("#zoom-all"));
    press(&mut browser, "read_ok");
    assert_holds(&mut browser, "diagram.countInView() === messages.frequency[messages.types.indexOf('read_ok')]");
    assert_holds(&mut browser, "diagram.chosen.every((i) => diagram.ends(i)[2] < diagram.width - MARK_RADIUS)");
    browser.click(&center_of("#with-clients"));
    assert_holds(&mut browser, "diagram.chosen.length === 0");
    assert_no_errors(&mut browser);
}

#[test]
fn the_body_of_a_clicked_message_is_in_sight_and_the_wheel_still_scrolls() {
    let store = Store::with_run(TALL);
    let Some(mut browser) = open_report(&store) else { return };
    for width in [1280, 400] {
        browser.resize(width, 800);
        browser.evaluate("diagram.select(-1); find('diagram-section').scrollIntoView()");
        settle(&mut browser);
        browser.evaluate(
            "start = (i) => ((box, [x, y]) => [box.left + x, box.top + y])\
             (find('diagram').getBoundingClientRect(), diagram.ends(i)); \
             clicked = diagram.inView().find((i) => scale.sent[i] > diagram.from && start(i)[1] < innerHeight)",
        );
        browser.click("start(clicked)");
        browser.evaluate("bodies()");
        settle(&mut browser);
        browser.evaluate("body = document.querySelector('#message pre').getBoundingClientRect()");
        assert_holds(&mut browser, "body.top > 0 && body.top < innerHeight - 20");
        assert_holds(&mut browser, "document.elementFromPoint(...start(clicked)) === find('diagram')");
    }
    browser.evaluate("before = scrollY");
    browser.wheel("start(clicked)", 100, 0);
    poll_until("the page to scroll", || (browser.evaluate("scrollY > before") == true).then_some(()));
    assert_no_errors(&mut browser);
}

#[test]
fn after_a_grey_message_the_keys_step_through_all_messages() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    // The second step starts on a message of the finding.
    browser.evaluate(
        "globalThis.start = diagram.chosen.findLastIndex((i, place) => !diagram.journey.messages.has(i) && \
         diagram.journey.messages.has(diagram.chosen[place + 1]))",
    );
    browser.evaluate("diagram.reveal(diagram.chosen[start]).then(() => find('diagram').focus())");
    for step in 1..=3 {
        browser.key("n");
        assert_holds(&mut browser, &format!("diagram.selected <= diagram.chosen[start + {step}]"));
    }
}

#[test]
fn a_message_can_be_closed_from_anywhere_without_losing_the_focus() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.click(&center_of("#journey ol a"));
    assert_holds(&mut browser, "!find('message').hidden");
    browser.key("Escape");
    assert_holds(&mut browser, "find('message').hidden && document.activeElement.matches('#journey a')");

    browser.click(&center_of("#journey ol a"));
    browser.click(&center_of("#close-message"));
    assert_holds(&mut browser, "find('message').hidden && document.activeElement === find('diagram')");
}

#[test]
fn the_count_of_messages_in_view_includes_those_of_a_cited_operation() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    // The last step is a final read, at a time when the nodes send each other nothing.
    browser.evaluate("[...document.querySelectorAll('#journey ol a')].at(-1).click()");
    settle(&mut browser);
    assert!(!browser.text("#shown").starts_with("0 messages"), "{}", browser.text("#shown"));
}

#[test]
fn the_steps_of_every_finding_are_in_the_order_of_time() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    let times = "report.explanations.map(({ steps }) => steps.flatMap((step) => step.time_us ?? []))";
    assert_holds(&mut browser, &format!("{times}.every((all) => all.every((us, i) => i === 0 || all[i - 1] <= us))"));
}
