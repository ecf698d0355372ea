//! Tests `report.html` in a browser.

use serde_json::json;
use test_support::patience::poll_until;
use test_support::skip::skip;

use crate::report::Store;
use crate::report::browser::{Browser, CTRL};

pub(super) const CHALLENGE_3D: &str = "-w broadcast --node-count 25 --time-limit 20 --rate 100 --latency 100 --seed 1";

/// Opens the report of the latest run in a browser. Returns `None` if no browser is installed.
pub(crate) fn open_report(store: &Store) -> Option<Browser> {
    let Some(mut browser) = Browser::start() else {
        skip("browser tests", "chromium");
        return None;
    };
    browser.open(&format!("file://{}", store.latest().join("report.html").display()));
    browser.evaluate("loaded");
    // Otherwise the first message that is opened gets its body later, which moves its panel under the next click.
    browser.evaluate("bodies().then(() => {})");
    settle(&mut browser);
    Some(browser)
}

/// Waits until the diagram has drawn all message lines and the client timeline has been redrawn.
pub(crate) fn settle(browser: &mut Browser) {
    browser.evaluate(
        "(async () => { do await new Promise(requestAnimationFrame); while (diagram.waiting); \
         await new Promise((done) => setTimeout(done, 100)); })()",
    );
}

pub(crate) fn assert_no_errors(browser: &mut Browser) {
    assert_eq!(browser.errors(), [""; 0]);
}

/// Asserts that a JavaScript expression is true in the page.
#[track_caller]
pub(crate) fn assert_holds(browser: &mut Browser, claim: &str) {
    assert_eq!(browser.evaluate(claim), true, "{claim}");
}

/// Returns a JavaScript expression that scrolls an element into view and evaluates to the position of its center.
pub(crate) fn center_of(selector: &str) -> String {
    let selector = json!(selector);
    format!(
        "(() => {{ const e = document.querySelector({selector}); e.scrollIntoView({{ block: 'center' }}); \
         const b = e.getBoundingClientRect(); return [b.left + b.width / 2, b.top + b.height / 2]; }})()"
    )
}

#[test]
fn the_metrics_of_a_report_equal_the_results() {
    let store = Store::with_run(CHALLENGE_3D);
    let Some(mut browser) = open_report(&store) else { return };
    let results = store.results();
    for (figure, pointer) in [
        ("ok-count", "/stats/ok-count"),
        ("fail-count", "/stats/fail-count"),
        ("info-count", "/stats/info-count"),
        ("ok-fraction", "/availability/ok-fraction"),
        ("msgs-per-op", "/net/servers/msgs-per-op"),
        ("msg-count", "/net/all/msg-count"),
        ("stable-median", "/workload/stable-latencies/0.5"),
        ("stable-max", "/workload/stable-latencies/1"),
    ] {
        let shown = browser.evaluate(&format!("document.querySelector('[data-figure=\"{figure}\"]').title"));
        let shown: f64 = shown.as_str().and_then(|text| text.parse().ok()).expect("a number");
        let stored = results.pointer(pointer).and_then(serde_json::Value::as_f64).expect("a number");
        assert!((shown - stored).abs() < 1e-9, "{figure}: {shown} on the page, {stored} in results.json");
    }
    assert_eq!(browser.text("#verdict"), "valid");
    assert_eq!(browser.text("#limits tbody tr:first-child td:last-child"), "met");
    let drawn = browser.evaluate("report.operations.start_us.length");
    assert_eq!(Some(&drawn), results.pointer("/stats/count"), "every operation should be drawn");
    let sent = browser.evaluate("report.links.cells.reduce((sum, cell) => sum + cell[2], 0)");
    assert_eq!(Some(&sent), results.pointer("/net/all/msg-count"), "the matrix should count every message");
    let stale = browser.evaluate("report.staleness_ms.length");
    assert_eq!(Some(&stale), results.pointer("/workload/stable-count"));
    assert_no_errors(&mut browser);
}

#[test]
fn the_page_of_a_stopped_test_opens_with_that_and_meets_no_challenge() {
    let store = Store::with_run(&format!("{CHALLENGE_3D} --until 2s"));
    let Some(mut browser) = open_report(&store) else { return };
    assert!(browser.text("#opening p").starts_with("The test ended early"), "{}", browser.text("#opening"));
    assert_eq!(browser.text("#limits tbody tr:first-child td:last-child"), "not met");
    assert_holds(&mut browser, "document.querySelector('#limits .good') === null");
    assert_no_errors(&mut browser);
}

#[test]
fn a_click_on_a_message_shows_its_body() {
    let store = Store::with_run(CHALLENGE_3D);
    let Some(mut browser) = open_report(&store) else { return };
    browser.evaluate("find('diagram').scrollIntoView({ block: 'center' })");
    browser.evaluate("new Promise(requestAnimationFrame)");
    browser.click(
        "((box, [x1, y1, x2, y2]) => [box.left + (x1 + x2) / 2, box.top + (y1 + y2) / 2])\
         (find('diagram').getBoundingClientRect(), diagram.ends(diagram.inView()[20]))",
    );
    browser.evaluate("bodyOf(0)");
    let selected = browser.evaluate("diagram.selected");
    assert!(selected.as_u64().is_some(), "{selected}");
    let title = browser.evaluate(
        "(({ names, src, dest }, i) => `${names[src[i]]} → ${names[dest[i]]}: gossip`)(messages, diagram.selected)",
    );
    assert_eq!(title, browser.text("#message h3"));
    let shown: serde_json::Value =
        serde_json::from_str(&browser.text("#message pre")).expect("the body is not truncated");
    let body = browser.evaluate("bodyOf(diagram.selected).then(JSON.parse)");
    assert_eq!((&shown, &shown["type"]), (&body, &json!("gossip")));
    // The click focused the diagram, so "n" selects the next message.
    browser.key("n");
    assert_ne!(browser.evaluate("diagram.selected"), selected);
    assert_no_errors(&mut browser);
}

#[test]
fn long_bodies_that_share_chunks_are_restored_exactly() {
    let store = Store::with_run(
        "-w g-set --node-count 4 --time-limit 6 --rate 3000 --nemesis partition --nemesis-interval 4 --seed 1",
    );
    let Some(mut browser) = open_report(&store) else { return };
    let file = std::fs::File::open(store.latest().join("messages.jsonl.zst")).expect("a journal");
    let journal =
        std::io::read_to_string(ruzstd::decoding::StreamingDecoder::new(file).expect("a zstd stream")).expect("UTF-8");
    let long = journal.lines().skip(1).filter(|line| line.len() > 10_000 && !line.contains("\"list\":"));
    let long: Vec<serde_json::Value> = long.map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert!(long.len() > 2, "{}", long.len());
    for message in long {
        let body = browser.evaluate(&format!("bodyOf(messages.id.indexOf({})).then(JSON.parse)", message["id"]));
        assert!(body == message["body"], "message {}", message["id"]);
    }
}

#[test]
fn a_long_body_is_shown_truncated_but_can_be_expanded_and_searched() {
    let store = Store::with_run("-w g-set --node-count 2 --time-limit 10 --rate 600 --latency 10 --seed 1");
    let Some(mut browser) = open_report(&store) else { return };
    // The reply to the last read contains every value that was added.
    let last = "messages.kind.lastIndexOf(messages.types.indexOf('read_ok'))";
    let values = browser.evaluate(&format!("bodyOf({last}).then((body) => JSON.parse(body).value)"));
    let mut values: Vec<u64> = serde_json::from_value(values).expect("numbers");
    values.sort_unstable();
    let added = store.results().pointer("/stats/by-f/add/ok-count").and_then(serde_json::Value::as_u64);
    assert_eq!(Some(values.len() as u64), added);
    assert!(values.iter().copied().eq(0..values.len() as u64), "{values:?}");

    browser.evaluate(&format!("diagram.select({last})"));
    settle(&mut browser);
    let shown = |browser: &mut Browser| browser.text("#message pre").len();
    let truncated_len = shown(&mut browser);
    let more = browser.text("#whole-body");
    assert!(more.starts_with("show ") && more.ends_with(" more characters"), "{more}");
    browser.click(&center_of("#whole-body"));
    assert!(shown(&mut browser) > truncated_len);
    assert_eq!(browser.evaluate("find('whole-body').hidden"), true);

    let target = values.len() - 1;
    browser.evaluate(&format!("search('value', '{target}')"));
    let found = browser.evaluate("diagram.journey.messages.size");
    let carries = format!(
        "Promise.all([...messages.src.keys()].map(bodyOf)).then((all) => \
         all.filter((body) => JSON.stringify(Object.entries(JSON.parse(body)).filter(([key]) => \
         !ENVELOPE.includes(key))).match(/(?<![\\d.]){target}(?![\\d.])/)).length)"
    );
    assert_eq!(found, browser.evaluate(&carries), "values inside long lists should be found too");
    assert!(found.as_u64().is_some_and(|count| count >= 4), "expected the request, gossip and two reads: {found}");
    assert_no_errors(&mut browser);
}

#[test]
fn empty_charts_are_omitted() {
    let store = Store::with_run("-w echo --node-count 1 --time-limit 2 --rate 20");
    let Some(mut browser) = open_report(&store) else { return };
    let drawn =
        "[...document.querySelectorAll('canvas')].filter(({ clientWidth }) => clientWidth > 0).map(({ id }) => id)";
    assert_eq!(browser.evaluate(drawn), json!(["overview", "diagram", "timeline", "rate"]));
    assert_no_errors(&mut browser);
}

#[test]
fn the_diagram_can_be_zoomed_and_filtered_by_type_and_node() {
    let store = Store::with_run(
        "-w broadcast --node-count 5 --time-limit 10 --rate 20 --latency 20 --seed 2 \
         --nemesis partition --nemesis-interval 2",
    );
    let Some(mut browser) = open_report(&store) else { return };
    let width = |browser: &mut Browser| browser.evaluate("diagram.to - diagram.from").as_f64().expect("a time");
    browser.click(&center_of("#zoom-all"));
    let whole = width(&mut browser);
    browser.click(&center_of("#zoom-in"));
    assert!((width(&mut browser) - whole / 2.0).abs() < 1.0);
    browser.wheel(&center_of("#diagram"), -500, CTRL);
    poll_until("the wheel to zoom the diagram", || (width(&mut browser) < whole / 3.0).then_some(()));

    browser.click(&center_of("#zoom-all"));
    let everything = browser.evaluate("diagram.chosen.length").as_u64().expect("a count");
    browser.click(&center_of("#with-clients"));
    let with_clients = browser.evaluate("diagram.chosen.length").as_u64().expect("a count");
    assert!(with_clients > everything, "{with_clients} > {everything}");
    browser.click(&center_of("#types button:first-child"));
    let only_that_type = "diagram.chosen.every((i) => messages.kind[i] === messages.byFrequency[0])";
    assert_eq!(browser.evaluate(only_that_type), true);
    browser.click(&center_of("#nodes button:nth-child(3)"));
    let only_that_node = "diagram.chosen.length > 0 && diagram.chosen.every(\
         (i) => [messages.src[i], messages.dest[i]].some((name) => messages.names[name] === 'n1'))";
    assert_eq!(browser.evaluate(only_that_node), true);
    assert_eq!(browser.evaluate("report.faults.length > 0"), true);
    assert_no_errors(&mut browser);
}

#[test]
fn the_client_timeline_follows_the_time_range_of_the_diagram() {
    let store =
        Store::with_run("-w broadcast --node-count 5 --concurrency 10 --time-limit 10 --rate 20 --latency 20 --seed 2");
    let Some(mut browser) = open_report(&store) else { return };
    assert_eq!(browser.evaluate("timeline.rows"), 10);
    browser.click(&center_of("#zoom-all"));
    let all = browser.evaluate("report.operations.start_us.length");
    assert_eq!(browser.evaluate("timeline.inView().length"), all);
    // An operation is found at the position of its bar, even after zooming.
    browser.click(&center_of("#zoom-in"));
    browser.click(&center_of("#zoom-in"));
    let found = "timeline.inView().every((i) => (([x, y, width, height]) => \
                 timeline.row(timeline.hit(x + width / 2, y + height / 2)) === timeline.row(i))(timeline.bar(i)))";
    assert_eq!(browser.evaluate(found), true);
    let shown = browser.evaluate("timeline.inView().length").as_u64().expect("a count");
    assert!(shown > 0 && Some(shown) < all.as_u64(), "{shown} of {all}");
    assert_no_errors(&mut browser);
}

#[test]
fn a_report_follows_the_preferred_color_scheme() {
    let store = Store::with_run("-w echo --node-count 1 --time-limit 2 --rate 20");
    let Some(mut browser) = open_report(&store) else { return };
    let mut background = |scheme: &str| {
        browser.set_color_scheme(scheme);
        browser.evaluate("getComputedStyle(document.body).backgroundColor")
    };
    assert_ne!(background("light"), background("dark"));
    assert_no_errors(&mut browser);
}
