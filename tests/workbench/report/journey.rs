//! Tests navigation in the report, by mouse and by keyboard, from the verdict to the messages that carry a lost value.

use std::fs::{self, File};
use std::sync::LazyLock;

use serde_json::{Value as Json, json};
use test_support::{binary, tools};

use crate::report::Store;
use crate::report::browser::Browser;
use crate::report::page::{assert_no_errors, center_of, open_report, settle};

/// The failing test from `docs/debugging.md`. Jitter is off so that its timestamps do not depend on the timing model.
const FAILURE: &str = "-w broadcast --bin 'PROGRAM' --seed 1 --jitter none \
                       --node-count 5 --rate 10 --time-limit 10 --latency 100 \
                       --nemesis partition --nemesis-interval 3";

/// Returns the store of [`FAILURE`], which all tests share.
pub(super) fn failed_run() -> Option<&'static Store> {
    // A static is never dropped, so the folder has a fixed name, and the next run of the tests replaces it. The lock
    // keeps that run waiting until this process exits.
    static SHARED: LazyLock<(Store, File)> = LazyLock::new(|| {
        let (cache, name) = (&tools::cache(), "failed-run");
        let lock = File::create(cache.join(name).with_extension("lock")).expect("create the lock file");
        lock.lock().expect("lock the file");
        fs::remove_dir_all(cache.join(name)).ok();
        let folder = tempfile::Builder::new().prefix(name).rand_bytes(0).tempdir_in(cache).expect("create the folder");
        let store = Store { folder: folder.into() };
        let program = concat!(env!("REPOSITORY"), "/examples/challenges/broadcast_once.py");
        store.test(&FAILURE.replace("PROGRAM", program));
        (store, lock)
    });
    if !binary::can_trace_python("the report of a program in virtual time") {
        return None;
    }
    Some(&SHARED.0)
}

/// Counts the pixels in the diagram that have the given style sheet color.
fn count_pixels(browser: &mut Browser, color: &str) -> u64 {
    let count = browser.evaluate(&format!(
        "(() => {{ const canvas = find('diagram'); \
         const copy = make('canvas', {{ width: canvas.width, height: canvas.height }}); \
         const context = copy.getContext('2d', {{ willReadFrequently: true }}); context.drawImage(canvas, 0, 0); \
         context.fillStyle = colour('{color}'); const hex = parseInt(context.fillStyle.slice(1), 16); \
         const {{ data }} = context.getImageData(0, 0, canvas.width, canvas.height); let found = 0; \
         for (let i = 0; i < data.length; i += 4) \
         found += (data[i] << 16 | data[i + 1] << 8 | data[i + 2]) === hex && data[i + 3] > 250; return found; }})()"
    ));
    count.as_u64().expect("a count")
}

#[test]
fn two_clicks_lead_from_the_verdict_to_the_journey_of_the_lost_value() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    settle(&mut browser);
    assert_eq!(browser.text("#verdict"), "invalid");
    browser.click(&center_of("#verdict"));
    let top = browser.evaluate("find('remarks').getBoundingClientRect().top").as_f64().expect("a position");
    assert!((-1.0..500.0).contains(&top), "{top}");
    browser.click(&center_of("#explanations li:first-child a"));
    settle(&mut browser);
    let title = browser.text("#journey h3");
    assert!(title.starts_with("value 12 was acknowledged but"), "{title}");
    let steps = browser.text("#journey ol");
    assert!(steps.starts_with("2.767 s") && steps.contains("n3 acknowledged value 12 (operation 45)."), "{steps}");
    assert!(browser.text("#journey ul").contains("dropped message not retried"));
    let shown = browser.evaluate("find('diagram').getBoundingClientRect().top < innerHeight");
    assert_eq!(shown, true, "the diagram should be in view");
    // The highlighted messages come from the explanation. They include message 111 to n0, which the partition dropped.
    let highlighted = browser.evaluate("[...diagram.journey.messages].map((i) => messages.id[i])");
    assert!(highlighted.as_array().expect("message IDs").contains(&json!(111)), "{highlighted}");
    let fate = browser.evaluate("fateInWords(messages.byId.get(111))");
    assert_eq!(fate, "dropped: partition [n0 n1 n2 | n3 n4]");
    assert!(count_pixels(&mut browser, "bad") > 50, "the diagram should show why the message was dropped");
    // All other messages are gray until the journey is closed.
    let gray = "diagram.inView().every((i) => lineColour(i) === colour('faint'))";
    assert_eq!((browser.evaluate(gray), count_pixels(&mut browser, "faint") > 0), (json!(true), true));
    browser.click(&center_of("#close-journey"));
    settle(&mut browser);
    assert_eq!((browser.evaluate(gray), count_pixels(&mut browser, "faint")), (json!(false), 0));
    assert_no_errors(&mut browser);
}

#[test]
fn a_report_opens_on_the_first_anomaly_and_lists_each_cause_once() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    let first = browser.evaluate("report.explanations[0].title");
    assert_eq!((json!(browser.text("#explanations a")), json!(browser.text("#journey h3"))), (first.clone(), first));
    assert!(count_pixels(&mut browser, "bad") > 50, "the diagram should highlight the cause");
    let next = "find('opening').nextElementSibling.id";
    assert_eq!(browser.evaluate(next), "diagram-section");
    let causes = browser.evaluate("document.querySelectorAll('#explanations > li').length").as_u64().expect("a count");
    let all = browser.evaluate("document.querySelectorAll('#explanations a').length").as_u64().expect("a count");
    assert!(causes < all, "{causes} of {all}");
    let similar = browser.evaluate(
        "[...document.querySelectorAll('#explanations summary')].map(({ textContent }) => parseInt(textContent))\
         .reduce((sum, count) => sum + count)",
    );
    assert_eq!((similar.as_u64(), &json!(all)), (Some(all - causes), &browser.evaluate("report.explanations.length")));
    assert_no_errors(&mut browser);
}

#[test]
fn search_finds_values_messages_and_operations() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    let found = |browser: &mut Browser, by: &str, text: &str| {
        browser.evaluate(&format!("search('{by}', '{text}')"));
        browser.text("#found")
    };
    let value = found(&mut browser, "value", "12");
    assert!(value.contains("messages with 12, 3 not delivered"), "{value}");
    let all = browser.evaluate("Promise.all([...diagram.journey.messages].map(bodyOf))");
    let carries = |body: &Json| body.as_str().is_some_and(|body| body.contains("12"));
    assert!(all.as_array().is_some_and(|all| all.len() > 4 && all.iter().all(carries)), "{all}");
    let message = found(&mut browser, "message", "111");
    assert_eq!(message, "Message 111: n3 → n0, dropped: partition [n0 n1 n2 | n3 n4].");
    assert_eq!(browser.evaluate("messages.id[diagram.selected]"), 111);
    let operation = found(&mut browser, "operation", "25");
    assert!(operation.starts_with("broadcast ok"), "{operation}");
    assert_eq!(browser.evaluate("diagram.journey.messages.size"), 2, "expected the request and its reply");
    assert_eq!(found(&mut browser, "value", "123456"), "No message contains 123456.");
    assert_eq!(browser.evaluate("diagram.journey"), Json::Null, "a failed search should clear the previous result");
    assert_no_errors(&mut browser);
}

#[test]
fn chart_points_and_bars_link_to_the_diagram() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    for (chart, title) in [("latency", "operation"), ("staleness", "messages with")] {
        browser.evaluate(&format!("find('{chart}').focus()"));
        browser.key("ArrowRight");
        let spoken = browser.text("#spoken");
        assert!(!spoken.is_empty(), "{chart} should announce the selection to screen readers");
        browser.key("Enter");
        browser.evaluate("bodies().then(() => new Promise((done) => setTimeout(done, 100)))");
        let shown = browser.text("#journey h3");
        assert!(shown.contains(title), "{chart}: {shown}");
        browser.evaluate("closeJourney()");
    }
    assert_no_errors(&mut browser);
}

#[test]
fn every_control_is_reachable_by_keyboard() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.evaluate("scrollTo(0, 0)");
    let mut reached = Vec::new();
    for _ in 0..120 {
        browser.key("Tab");
        let focus = browser.evaluate(
            "(({ id, tagName, parentElement: parent }) => id || parent?.id || parent?.parentElement?.id || tagName)\
             (document.activeElement)",
        );
        reached.push(focus.as_str().expect("a name").to_owned());
    }
    for target in
        ["verdict", "files", "explanations", "latency", "staleness", "wanted", "zoom-in", "diagram", "timeline"]
    {
        assert!(reached.iter().any(|name| name == target), "{target}: {reached:?}");
    }
    browser.evaluate("document.querySelector('#explanations a').focus()");
    browser.key("Enter");
    settle(&mut browser);
    let focus = browser.evaluate("document.activeElement === document.querySelector('#journey h3')");
    assert_eq!(focus, true, "the focus should move to the journey's heading");
    browser.evaluate("find('diagram').focus()");
    browser.key("n");
    assert_ne!(browser.evaluate("diagram.selected"), -1);
    // Zooming keeps the selected message at the same position on screen.
    let position =
        "(messages.sent[diagram.selected] + messages.took[diagram.selected] / 2 - diagram.from) / diagram.span";
    let before = browser.evaluate(position).as_f64().expect("a fraction");
    browser.key("+");
    let after = browser.evaluate(position).as_f64().expect("a fraction");
    assert!((before - after).abs() < 0.05, "{before} {after}");
    let nameless = "[...document.querySelectorAll('canvas, button, input, select, a')].filter((element) => \
                    !element.getAttribute('aria-label') && !element.textContent.trim())\
                    .map((element) => element.outerHTML)";
    assert_eq!(browser.evaluate(nameless), json!([]));
    assert_no_errors(&mut browser);
}

#[test]
fn a_narrow_window_shows_everything_without_scrolling_sideways() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.resize(390, 844);
    browser.evaluate("document.querySelector('#explanations a').click()");
    settle(&mut browser);
    let widths = browser.evaluate("[document.documentElement.scrollWidth, document.documentElement.clientWidth]");
    assert_eq!(widths[0], widths[1]);
    assert!(widths[0].as_u64().is_some_and(|width| width <= 390), "{widths}");
    let beyond = "[...document.querySelectorAll('main *')].filter((element) => !element.closest('.wide, .matrix') && \
                  element.getBoundingClientRect().right > innerWidth).map((element) => element.outerHTML)";
    assert_eq!(browser.evaluate(beyond), json!([]));
    assert_no_errors(&mut browser);
}

#[test]
fn printing_uses_the_light_theme_and_redraws_the_diagram() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    browser.set_color_scheme("dark");
    settle(&mut browser);
    browser.evaluate("document.querySelector('#explanations a').click()");
    let ink = |browser: &mut Browser| {
        browser.evaluate("[getComputedStyle(document.documentElement).getPropertyValue('--ink'), layer.drawn]")
    };
    let dark = ink(&mut browser);
    browser.evaluate("dispatchEvent(new Event('beforeprint'))");
    let printed = ink(&mut browser);
    assert_ne!(printed[0], dark[0]);
    assert!(count_pixels(&mut browser, "bad") > 50, "the diagram should be redrawn immediately in the print colors");
    browser.evaluate("dispatchEvent(new Event('afterprint'))");
    assert_eq!(ink(&mut browser)[0], dark[0]);
    assert_no_errors(&mut browser);
}
