//! Tests the page of a run that has a minimal test, and the page of servers that log exceptions.

use test_support::binary;
use test_support::binary::can_trace_python;
use test_support::run::{Folder, Outcome};

use crate::report::Store;
use crate::report::browser::Browser;
use crate::report::page::{assert_no_errors, center_of, open_report};

const PROGRAMS: &str = concat!(env!("REPOSITORY"), "/tests/explain/programs");

/// Checks the page of a plan in which one broadcast is followed by idle time and the final reads.
fn assert_is_drawn_as_a_plan(browser: &mut Browser) {
    assert_eq!(browser.text("#runs [aria-current=page]"), "Minimal test (1 operation)");
    let setting = browser.text("#setting");
    assert!(!setting.contains("rate") && !setting.contains("time limit"), "{setting}");
    browser.evaluate("loaded.then(() => diagram.paint(0, true))");
    for claim in [
        "['latency', 'quantiles', 'rate'].every((id) => find(id).offsetParent === null)",
        "diagram.inView().length >= 6 && labels.placed.length === diagram.inView().length",
        "diagram.inView().every((i) => diagram.ends(i)[2] - diagram.ends(i)[0] > 20)",
        "scale.idle.length > 0 && scale.idle.every((i) => scale.positions[i] - scale.positions[i - 1] <= 2 * SLOT)",
        "svgOf(find('diagram')).includes('s idle')",
    ] {
        assert_eq!(browser.evaluate(claim), true, "{claim}");
    }
    // Heartbeats between two key events share a bounded stretch.
    let stretch = "(() => { const other = { ...scale, times: [], positions: [], idle: [] }; \
        other.arrange([...Array(1000).keys()].map((time) => ({ time, isKey: time % 999 === 0 }))); \
        return Math.round((other.positions[999] - other.positions[0]) / SLOT) === MAX_STRETCH; })()";
    assert_eq!(browser.evaluate(stretch), true);
}

#[test]
fn a_copy_of_the_page_opens_on_the_minimal_test_and_leads_to_the_full_run_and_back() {
    if !can_trace_python("the report of a minimal test") {
        return;
    }
    let store = Store { folder: Folder::new() };
    let options = "test --virtual-time --quiet -w broadcast --node-count 2 --rate 20 --time-limit 2 --seed 1 --bin";
    let mut command = binary::command();
    command.args(options.split(' ')).arg(format!("{PROGRAMS}/broadcast_local.py"));
    Outcome::of(command.current_dir(store.folder.path()));
    let Some(mut browser) = open_report(&store) else { return };
    assert_eq!(browser.evaluate("find('files').firstChild.getAttribute('href')"), "minimal/history.txt");
    assert_is_drawn_as_a_plan(&mut browser);
    browser.evaluate("search('message', '111')");
    assert_eq!(browser.text("#found a[href='?full']"), "Full run");

    let copy = store.folder.path().join("copy.html");
    std::fs::copy(store.latest().join("report.html"), &copy).expect("the page can be copied");
    browser.open(&format!("file://{}", copy.display()));
    assert_eq!(browser.evaluate("find('all-runs').hidden"), true, "a copy has no index");
    let mut messages = Vec::new();
    for name in ["Minimal test", "Full run", "Minimal test"] {
        messages.push(browser.evaluate("loaded.then(() => messages.count)").as_u64().expect("a number"));
        assert!(browser.text("#runs [aria-current=page]").starts_with(name));
        assert!(browser.text("#explanations").contains("lost") && !browser.text("#cause").is_empty());
        browser.await_load(|browser| browser.click(&center_of("#runs [aria-current=false]")));
    }
    assert!(messages[0] < messages[1] && messages[0] == messages[2], "{messages:?}");
    assert_no_errors(&mut browser);
}

#[test]
fn an_exception_without_an_effect_is_routine_in_a_server_but_a_finding_in_a_node() {
    if !can_trace_python("the report of programs that log exceptions") {
        return;
    }
    for (mode, is_routine) in [("server", true), ("node", false)] {
        let options = "-w broadcast --node-count 2 --rate 10 --time-limit 1 --seed 1";
        let store = Store::with_run(&format!("{options} --bin '{PROGRAMS}/broadcast_complains.py' -- {mode}"));
        let Some(mut browser) = open_report(&store) else { return };
        let (findings, routine) = (browser.text("#explanations"), browser.text("#routine"));
        assert!(findings.contains("lost"), "{findings}");
        assert_eq!([routine.contains("TimeoutError"), findings.contains("TimeoutError")], [is_routine, !is_routine]);
        assert_eq!(browser.evaluate("find('routine').hidden"), !is_routine);
        assert_no_errors(&mut browser);
    }
}
