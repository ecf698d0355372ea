//! Tests the run index, `store/index.html`, in a browser and under concurrent runs.

use std::fs;
use std::process::Child;

use serde_json::json;
use test_support::binary::can_trace_python;
use test_support::executables;
use test_support::patience::poll_until;
use test_support::run::{Folder, Outcome};

use crate::report::Store;
use crate::report::page::{assert_no_errors, center_of, open_report};

const SHORT: &str = "-w echo --node-count 1 --time-limit 2 --rate 20 --seed 77";

#[test]
fn the_index_shows_metrics_and_links_to_reports_even_with_unusual_folder_names() {
    let store = Store::with_run(SHORT);
    let root = store.folder.path().join("store");
    let run = store.latest();
    let name = run.file_name().expect("a name");
    // Copy the run into folders whose names need escaping.
    let hostile = ["javascript:alert(1)", "<b onclick='x'>\"&amp;", "100% of c:\\ ?#", "..%2f.."];
    for workload in hostile {
        let copy = root.join(workload).join(name);
        fs::create_dir_all(&copy).expect("the store is writable");
        for file in ["index.json", "report.html"] {
            fs::copy(run.join(file), copy.join(file)).expect("the store is writable");
        }
    }
    store.test(SHORT);
    let Some(mut browser) = open_report(&store) else { return };
    let index = format!("file://{}", root.join("index.html").display());
    browser.open(&index);
    assert_eq!(browser.evaluate("document.querySelectorAll('tbody tr').length"), 2 + hostile.len());
    assert_eq!(browser.evaluate("document.querySelectorAll('tbody b').length"), 0, "folder names should be escaped");
    let cells = "[...document.querySelector('tbody tr').cells].map((cell) => cell.textContent)";
    let (cells, results) = (browser.evaluate(cells), store.results());
    let ok = results["stats"]["ok-count"].to_string();
    assert_eq!((&cells[0], &cells[3], &cells[5]), (&json!("valid"), &json!("echo"), &json!(ok)));
    assert_eq!((&cells[6], &cells[7], &cells[11]), (&json!("0"), &json!("0"), &json!("77")));
    for row in 1..=2 + hostile.len() {
        browser.open(&index);
        let workload = browser.text(&format!("tbody tr:nth-child({row}) td:nth-child(4)"));
        browser.await_load(|browser| browser.click(&center_of(&format!("tbody tr:nth-child({row}) a"))));
        assert_eq!(browser.evaluate("document.title"), "echo: valid", "{workload}");
        let folder = browser.evaluate("decodeURIComponent(location.pathname.split('/').at(-3))");
        assert_eq!(folder, workload, "the link should point to this row's folder");
    }
    assert_no_errors(&mut browser);
}

#[test]
fn a_report_and_its_row_name_the_program_and_the_challenge_and_every_path_to_the_report_leads_to_the_index() {
    let store = Store::with_run("--challenge 1");
    let Some(mut browser) = open_report(&store) else { return };
    let root = store.folder.path().join("store");
    browser.resize(400, 800);
    for folder in [store.latest(), root.join("latest"), root.join("current"), root.join("echo/latest")] {
        browser.open(&format!("file://{}", folder.join("report.html").display()));
        assert_eq!(browser.text("#tested"), "tested: built-in echo node (no --bin)");
        assert_eq!(browser.text("#challenge"), "challenge 1");
        browser.await_load(|browser| browser.click(&center_of("#all-runs")));
        assert_eq!(browser.evaluate("document.title"), "gloomers: runs", "{}", folder.display());
    }
    let in_sight = "[...document.querySelector('tbody tr').cells].slice(0, 3)\
        .filter((cell) => cell.getBoundingClientRect().right <= innerWidth).map((cell) => cell.textContent)";
    assert_eq!(browser.evaluate(in_sight), json!(["valid", "built-in echo node (no --bin)", "1"]));
    assert_no_errors(&mut browser);
}

#[test]
fn a_crash_and_a_failed_start_are_failures_in_the_index_at_once() {
    if !can_trace_python("the index of programs that fail") {
        return;
    }
    let store = Store { folder: Folder::new() };
    executables::write(&store.folder.path().join("echo"), "#!/bin/sh\nexit 3\n");
    let crashes = concat!(env!("REPOSITORY"), "/tests/explain/programs/echo_crashes.py");
    for (program, name, verdict) in [("./echo", "./echo", ">did not start<"), (crashes, "crashes.py", ">crashed<")] {
        Outcome::of(store.command(SHORT).args(["--bin", program]));
        let index = store.folder.read("store/index.html");
        let newest = index.lines().find(|line| line.starts_with("<tr>")).expect("a row");
        assert!(newest.starts_with("<tr><td class=\"invalid\">") && newest.contains(verdict), "{newest}");
        assert!(newest.contains(&format!("{name}</td>")), "{newest}");
        assert!(newest.contains("/error.txt\">") || newest.contains("/report.html\">"), "{newest}");
    }

    Outcome::of(store.command(SHORT).args(["--challenge", "1", "--bin", "./echo", "--", "node.py"]));
    let index = store.folder.read("store/index.html");
    assert!(index.contains("echo (arguments: node.py)</td><td>1, modified</td>"), "{index}");

    store.folder.run("challenges --only 1 --bin-dir .");
    assert_eq!(store.folder.read("store/index.html").matches("/echo</td><td>1</td>").count(), 1);
}

#[test]
fn the_index_names_the_program_of_a_test_that_was_killed() {
    let store = Store { folder: Folder::new() };
    let mut command = store.folder.command();
    command.args(["test", "-w", "unique-ids", "--time-limit", "600", "--init-timeout", "600", "--quiet"]);
    let mut test = command.spawn().expect("gloomers runs");
    let row = store.folder.path().join("store/current/index.json");
    poll_until("the row of the test", || fs::read_to_string(&row).ok().filter(|text| text.contains('}')));
    test.kill().expect("the test is running");
    test.wait().expect("the test ends");

    store.test(SHORT);
    let index = store.folder.read("store/index.html");
    assert!(index.contains(">not finished</a></td><td class=\"tested\">built-in unique-ids"), "{index}");
}

#[test]
fn the_index_lists_every_run_even_if_several_finish_at_once() {
    const CONCURRENT_RUNS: usize = 4;
    const ROUNDS: usize = 3;
    let store = Store::with_run(SHORT);
    for _ in 0..ROUNDS {
        let start = |_| -> Child { store.command(SHORT).spawn().expect("gloomers runs") };
        let running: Vec<_> = (0..CONCURRENT_RUNS).map(start).collect();
        for mut process in running {
            assert!(process.wait().expect("gloomers exits").success());
        }
    }
    let html = fs::read_to_string(store.folder.path().join("store/index.html")).expect("a list");
    let runs = fs::read_dir(store.folder.path().join("store/echo")).expect("a folder");
    let names = runs.map(|run| run.expect("an entry").file_name().into_string().expect("UTF-8"));
    let listed = names.filter(|name| html.contains(&format!("{}/report.html\">valid<", name.replace('+', "%2B"))));
    assert_eq!(listed.count(), 1 + CONCURRENT_RUNS * ROUNDS, "{html}");
    assert!(html.ends_with("</html>\n"));
}
