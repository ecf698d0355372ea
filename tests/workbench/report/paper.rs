//! Tests how the report looks on paper, where a browser omits backgrounds.

use crate::report::journey::failed_run;
use crate::report::page::{assert_holds, assert_no_errors, open_report};

/// The width of A4 within the widest default margins of a browser, in CSS pixels.
const PAPER_WIDTH: u32 = 697;

#[test]
fn a_printed_report_keeps_its_legends_and_its_verdict_and_fits_the_paper() {
    let Some(store) = failed_run() else { return };
    let Some(mut browser) = open_report(store) else { return };
    // A browser sends this event before it lays out the paper.
    browser.evaluate("dispatchEvent(new Event('beforeprint'))");
    let widths = "[...document.querySelectorAll('canvas')].map((canvas) => canvas.clientWidth)";
    assert_holds(&mut browser, &format!("{widths}.every((width) => width <= {PAPER_WIDTH})"));

    browser.emulate_paper();
    for claim in [
        "[...document.querySelectorAll('.legend i, #types i')].every((it) => \
         getComputedStyle(it).printColorAdjust === 'exact')",
        "find('types').checkVisibility() && !find('search').checkVisibility()",
        "getComputedStyle(find('verdict')).color === getComputedStyle(document.querySelector('#remarks h2')).color",
    ] {
        assert_holds(&mut browser, claim);
    }
    assert_no_errors(&mut browser);
}
