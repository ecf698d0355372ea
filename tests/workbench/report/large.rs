//! Tests large reports. Their size, load time and panning performance depend on the machine, so only `.ci/thorough`
//! checks those.

use serde_json::json;
use test_support::binary::can_trace_python;
use test_support::executables;
use test_support::run::Folder;

use crate::report::page::{CHALLENGE_3D, assert_holds, assert_no_errors, center_of, open_report, settle};
use crate::report::{Store, print_uncaptured};

/// Options for a run with more than [`MIN_MESSAGES`] messages.
const LARGE: &str = "-w g-set --node-count 25 --time-limit 60 --rate 720 --latency 50 --seed 1 \
                     --nemesis partition --nemesis-interval 20";
const MIN_MESSAGES: u64 = 100_000;
/// Maximum size of the report, most of which consists of message bodies.
const MAX_BYTES: u64 = 8_000_000;
/// Maximum load time in milliseconds. Loading usually takes a tenth of this; the margin is for busy machines.
const MAX_LOAD_MS: f64 = 5_000.0;
const FRAMES: u64 = 120;
/// Maximum number of DOM elements. The report needs far fewer, but one element per message would far exceed this.
const MAX_ELEMENTS: u64 = 3_000;

/// Maximum load time in milliseconds for the report of [`CHALLENGE_3D`]. Loading usually takes a fifth of this.
const MAX_ORDINARY_LOAD_MS: f64 = 3_000.0;

#[test]
#[ignore = "a benchmark: run by .ci/thorough"]
fn an_ordinary_report_opens_quickly() {
    let store = Store::with_run(CHALLENGE_3D);
    let Some(mut browser) = open_report(&store) else { return };
    let load_ms = browser.evaluate("performance.getEntriesByType('navigation')[0].loadEventEnd");
    let load_ms = load_ms.as_f64().expect("a time");
    print_uncaptured(&format!("the report loaded in {load_ms:.0} ms"));
    assert!(load_ms < MAX_ORDINARY_LOAD_MS, "{load_ms} ms");
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn a_hundred_thousand_messages_are_all_drawn_and_panning_is_incremental() {
    let store = Store::with_run(LARGE);
    let size = std::fs::metadata(store.latest().join("report.html")).expect("an HTML report").len();
    assert!(size <= MAX_BYTES, "{size} bytes");
    let Some(mut browser) = open_report(&store) else { return };
    let number = |value: serde_json::Value| value.as_f64().expect("a number");
    let ready = number(browser.evaluate("performance.getEntriesByName('ready')[0].startTime"));
    let count = browser.evaluate("messages.count").as_u64().expect("a count");
    print_uncaptured(&format!("a report of {size} bytes with {count} messages loaded in {ready:.0} ms"));
    assert!(ready < MAX_LOAD_MS, "{ready} ms");
    assert!(count >= MIN_MESSAGES, "{count}");
    assert_eq!(browser.evaluate("messages.total"), count, "no message should be omitted");
    assert_eq!(Some(&json!(count)), store.results().pointer("/net/all/msg-count"));

    browser.click(&center_of("#with-clients"));
    browser.click(&center_of("#zoom-all"));
    settle(&mut browser);
    assert_eq!(browser.evaluate("layer.gaps.length"), 0);
    let drawn = browser.evaluate("layer.drawn").as_u64().expect("a count");
    assert!(drawn >= count, "{drawn} lines of {count} messages");
    let elements = browser.evaluate("document.querySelectorAll('*').length").as_u64().expect("a count");
    assert!(elements < MAX_ELEMENTS, "{elements}");

    // Show half of the run, then pan by a few pixels per frame.
    browser.click(&center_of("#zoom-in"));
    browser.evaluate("diagram.moveTo(0)");
    settle(&mut browser);
    let before = browser.evaluate("layer.drawn").as_u64().expect("a count");
    let shown = browser.evaluate("diagram.countInView()").as_u64().expect("a count");
    let times = browser.evaluate(&format!(
        "(async () => {{ const times = []; let last = await new Promise(requestAnimationFrame); \
         for (let frame = 0; frame < {FRAMES}; frame += 1) {{ diagram.pan(0.004); \
         const now = await new Promise(requestAnimationFrame); times.push(now - last); last = now; }} \
         return times.sort((a, b) => a - b); }})()"
    ));
    let at = |percent: usize| {
        let times = times.as_array().expect("times");
        times[times.len() * percent / 100].as_f64().expect("a time")
    };
    print_uncaptured(&format!(
        "frame time with {shown} messages in view: median {:.1} ms, 95th percentile {:.1} ms",
        at(50),
        at(95)
    ));
    settle(&mut browser);
    let added = browser.evaluate("layer.drawn").as_u64().expect("a count") - before;
    assert!(added < 3 * shown, "panning should draw only new lines, but drew {added} with {shown} in view");
    assert_no_errors(&mut browser);
}

#[test]
fn a_sampled_page_says_so_and_has_every_operation_that_a_finding_cites() {
    let options = "-w unique-ids --node-count 2 --concurrency 20 --time-limit 7 --rate 3000 --seed 1 --bin ./ids";
    if !can_trace_python("the report of a large run") {
        return;
    }
    let store = Store { folder: Folder::new() };
    // Only the late IDs repeat, so the findings cite operations in the sampled part.
    let source = "#!/usr/bin/env -S python3 -S\nimport json, sys\nfor count, line in enumerate(sys.stdin):\n    \
        m = json.loads(line); b = m['body']\n    \
        id = {'id': f'{m[\"dest\"] if count < 9000 else 0}-{count}'} if b['type'] == 'generate' else {}\n    \
        body = {'type': b['type'] + '_ok', 'in_reply_to': b['msg_id'], **id}\n    \
        print(json.dumps({'src': m['dest'], 'dest': m['src'], 'body': body}), flush=True)\n";
    executables::write(&store.folder.path().join("ids"), source);
    store.test(options);

    let Some(mut browser) = open_report(&store) else { return };
    let cited = "report.explanations.flatMap(({ steps }) => steps.flatMap((step) => step.op ?? []))";
    assert_holds(&mut browser, &format!("{cited}.length > 20 && {cited}.every((op) => operationAt(op) >= 0)"));
    for (view, is_sample) in [("0, 1e6", false), ("6e6, 7e6", true)] {
        browser.evaluate(&format!("diagram.show({view})"));
        settle(&mut browser);
        assert_eq!(browser.text("#timeline-sample").contains("only a sample"), is_sample, "{view}");
    }
    assert_no_errors(&mut browser);
}
