//! Tests the first screen of the page of a failed test.

use crate::report::Store;
use crate::report::journey::failed_run;
use crate::report::page::{assert_holds, assert_no_errors, open_report, settle};

#[test]
fn a_missed_challenge_opens_with_its_limit_and_the_path_of_the_slowest_value() {
    let store = Store::with_run("--challenge 3d --seed 1 -- --max-staleness 1700ms");
    let Some(mut browser) = open_report(&store) else { return };
    let first = browser.text("#opening p");
    assert!(first.contains("ms of median latency, but challenge 3d requires less than 400"), "{first}");
    assert_holds(&mut browser, "diagram.journey.messages.size === firstFinding.steps[0].fact.hops");
    assert_holds(&mut browser, "diagram.highlighted().every((i) => scale.sent[i] >= diagram.from)");
    assert_no_errors(&mut browser);
}

#[test]
fn no_step_of_a_long_finding_is_hidden_in_a_box() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.evaluate("showJourney({ title: '', steps: Array(50).fill({ sentence: 'A step.' }) })");
    assert_holds(&mut browser, "[...find('journey').children].every((it) => it.scrollHeight <= it.clientHeight + 1)");
}

#[test]
fn the_reason_for_a_dropped_message_stays_within_a_narrow_diagram() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.resize(300, 800);
    settle(&mut browser);
    browser.evaluate(
        "written = []; pen = find('diagram').getContext('2d'); \
         pen.fillText = (text, x) => text.startsWith('dropped') && written.push([x, x + pen.measureText(text).width]); \
         dropped = [...diagram.journey.messages].find((i) => !wasDelivered(i)); \
         diagram.show(scale.ended[dropped] - 2e5, scale.ended[dropped] + 2e5); diagram.paint(0, true)",
    );
    assert_holds(&mut browser, "written.length > 0");
    assert_holds(&mut browser, "written.every(([left, right]) => left >= diagram.left && right <= diagram.width)");
}

#[test]
fn a_failure_opens_with_a_few_lines_and_then_the_diagram() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.resize(1280, 800);
    settle(&mut browser);
    assert!(browser.text("#finding").contains("value 12 was acknowledged"));
    assert!(browser.text("#hint").starts_with("dropped message not retried"));
    assert!(browser.text("#next-step code").contains("gloomers "));
    assert_holds(&mut browser, "find('diagram').getBoundingClientRect().top <= 400");
    let is_legible = "['color', 'fontSize'].every((name) => ['#hint', '#next-step', '#journey ul'].every((advice) => \
        getComputedStyle(document.querySelector(advice))[name] === getComputedStyle(find('finding'))[name]))";
    for scheme in ["light", "dark"] {
        browser.set_color_scheme(scheme);
        assert_holds(&mut browser, is_legible);
    }
    browser.evaluate("find('journey').scrollIntoView(); document.querySelector('#journey ol a').click()");
    assert_holds(&mut browser, "Math.abs(find('diagram').getBoundingClientRect().top) <= 1");
    assert_no_errors(&mut browser);
}

#[test]
fn source_code_is_text_and_is_set_apart_from_its_sentence() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    let line = browser.evaluate("siteLine({ places: [{ source: '<b>x' }] }, 'at a.py:1    <b>x').innerHTML");
    assert_eq!(line, r#"at a.py:1:<code class="source">&lt;b&gt;x</code>"#);
}

#[test]
fn twenty_steps_over_many_seconds_each_have_a_visible_mark() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.evaluate(
        "{ const timed = firstFinding.steps.filter((step) => step.time_us && step.node); \
         showJourney({ title: '', steps: [...Array(10).fill(timed[0]), ...Array(10).fill(timed.at(-1))] }); }",
    );
    settle(&mut browser);
    let are_apart = "marksInView().filter(({ x, y }, i, all) => \
        all.slice(0, i).every((other) => Math.hypot(other.x - x, other.y - y) >= 2 * MARK_RADIUS)).length === 20";
    assert_holds(&mut browser, are_apart);
    assert_no_errors(&mut browser);
}

#[test]
fn the_opening_has_the_dropped_message_and_sets_code_without_backticks() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    let event = browser.text("#opening .event");
    assert!(event.contains("was dropped") && event.contains("node.send(peer"), "{event}");
    assert_eq!(browser.text("#opening .event code"), "news");
    assert_holds(&mut browser, "!document.querySelector('main').innerText.includes('`')");

    browser.evaluate("report.verbatim.push('called `unwrap`')");
    let html = browser.evaluate(r#"make('p', {}, ...prose('`<b>` has "`a`": called `unwrap`')).innerHTML"#);
    assert_eq!(html, r#"<code>&lt;b&gt;</code> has "`a`": called `unwrap`"#);
}
