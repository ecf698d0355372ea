//! Tests the export of the report's charts as SVG files.

use std::fs;
use std::path::Path;

use serde_json::json;
use test_support::patience::poll_until;

use crate::report::Store;
use crate::report::page::{assert_no_errors, center_of, open_report, settle};

/// Waits until an SVG file has been downloaded completely, and returns its contents.
fn await_download(file: &Path) -> String {
    poll_until("a download", || fs::read_to_string(file).ok().filter(|text| text.ends_with("</svg>")))
}

#[test]
fn each_chart_can_be_saved_as_an_equivalent_svg_file() {
    let store = Store::with_run(
        "-w broadcast --node-count 5 --time-limit 10 --rate 20 --latency 20 --loss 0.05 --seed 2 \
         --nemesis partition --nemesis-interval 2",
    );
    let Some(mut browser) = open_report(&store) else { return };
    let folder = tempfile::tempdir().expect("a temporary folder");
    browser.set_download_folder(folder.path());
    let before = browser.evaluate("[...document.querySelectorAll('canvas')].map((canvas) => canvas.toDataURL())");
    let operations = browser.evaluate("report.operations.start_us.length").as_u64().expect("a count");
    // Each entry is a chart, the minimum number of shapes in its file, and a label that the file must contain.
    let charts = [
        ("latency", operations, "milliseconds"),
        ("quantiles", 4, "median"),
        ("rate", 2, "broadcast ok"),
        ("staleness", 10, "values"),
        ("matrix", 20, "n4"),
        ("diagram", 20, "n0"),
        ("timeline", 20, "client 0"),
    ];
    for (chart, shapes, word) in charts {
        browser.click(&center_of(&format!("[data-chart={chart}]")));
        let text = await_download(&folder.path().join(format!("broadcast-{chart}.svg")));
        // Use the browser's parser, which also checks that the file is well-formed.
        let read = "new DOMParser().parseFromString(TEXT, 'image/svg+xml')".replace("TEXT", &json!(text).to_string());
        let found = browser.evaluate(&format!(
            "(({{ documentElement: root }}) => ({{ root: root.nodeName, \
             title: root.querySelector('title')?.textContent, \
             shapes: root.querySelectorAll('path, rect').length, \
             texts: [...root.querySelectorAll('text')].map((text) => text.textContent), \
             odd: [...root.querySelectorAll('*')].filter((element) => [...element.attributes].some(\
             ({{ value }}) => /NaN|undefined|Infinity/.test(value))).length }}))({read})"
        ));
        assert_eq!((&found["root"], &found["odd"]), (&json!("svg"), &json!(0)), "{chart}: {found}");
        assert!(found["title"].as_str().is_some_and(|title| title.starts_with("broadcast: ")), "{chart}: {found}");
        assert!(found["shapes"].as_u64().is_some_and(|count| count >= shapes), "{chart}: {found}");
        let texts = found["texts"].as_array().expect("texts");
        assert!(texts.contains(&json!(word)), "{chart}: {found}");
    }
    assert_eq!(browser.evaluate("document.querySelectorAll('canvas:not(#overview)').length"), charts.len());
    settle(&mut browser);
    let after = browser.evaluate("[...document.querySelectorAll('canvas')].map((canvas) => canvas.toDataURL())");
    assert!(before == after, "exporting should not change the charts on screen");
    assert_no_errors(&mut browser);
}
