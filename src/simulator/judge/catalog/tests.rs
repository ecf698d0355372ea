//! Checks the table of checks, and generates its copy in `docs/verdicts.md`.

use std::fmt::Write as _;
use std::path::Path;

use super::*;

#[test]
fn a_stall_explains_failed_reads_but_not_a_lost_write() {
    assert!(Check::FinalReads.follows_from(Check::Progress) && Check::Converged.follows_from(Check::Workload));
    assert!(!Check::Workload.follows_from(Check::Progress) && !Check::Gloomers.follows_from(Check::Progress));
    assert!(!Check::Progress.follows_from(Check::Workload) && !Check::Converged.follows_from(Check::Facts));
}

#[test]
fn names_are_unique_and_no_two_checks_explain_each_other() {
    for &check in Check::ALL {
        assert_eq!(Check::named(check.name()), Some(check));
        for &other in Check::ALL {
            assert!(!(check.follows_from(other) && other.follows_from(check)), "{check:?} and {other:?}");
        }
    }
}

#[test]
fn the_table_in_the_manual_is_current() {
    const HEAD: &str = "| Check | When it fails | Counts | Hides others | Ends a run |\n|---|---|---|---|---|";
    let mut table = HEAD.to_owned();
    for row in ROWS {
        let counts = match row.counts {
            Counted::Always if row.required_by == RequiredBy::Maelstrom => "always, as in Maelstrom".to_owned(),
            Counted::Always => "always".to_owned(),
            Counted::BeyondMaelstrom => "`--strict`, plans, challenges".to_owned(),
            Counted::InChallenge => "`--strict`, challenges".to_owned(),
            Counted::Never => "never".to_owned(),
            Counted::Strict => "`--strict`".to_owned(),
            Counted::StrictExcept(names) => format!("`--strict`; plans and challenges for `{}`", names.join("`, `")),
        };
        let hides = if row.hides_failures { "yes" } else { "no" };
        let ends = match row.finality {
            Finality::Provisional => "no".to_owned(),
            Finality::Unwatched => "no, but is never skipped".to_owned(),
            Finality::Final => "yes".to_owned(),
            Finality::FinalOnly(names) => format!("only for `{}`", names.join("`, `")),
            Finality::FinalExcept(names) => format!("yes, except for `{}`", names.join("`, `")),
        };
        write!(table, "\n| `{}` | {} | {counts} | {hides} | {ends} |", row.name, row.fails_if)
            .expect("a string can grow");
    }

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/verdicts.md");
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let (before, rest) = page.split_once(HEAD).expect("the page has the table");
    let (_, after) = rest.split_once("\n\n").expect("text follows the table");
    let expected = format!("{before}{table}\n\n{after}");
    if std::env::var_os("GOLDEN").is_some_and(|mode| mode == "write") {
        std::fs::write(&path, expected).expect("the page is writable");
    } else {
        assert!(page == expected, "docs/verdicts.md is out of date; run this test with GOLDEN=write");
    }
}
