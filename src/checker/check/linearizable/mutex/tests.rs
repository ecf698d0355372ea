//! Tests of the mutex checker's verdicts and explanations.

use super::*;
use crate::check::testing::{lines_of, run, summary};

fn checked<L: AsRef<str>>(lines: &[L]) -> MutexReport {
    checked_as(&[], lines).expect("the history is not ambiguous")
}

fn checked_as<L: AsRef<str>>(models: &[&str], lines: &[L]) -> Result<MutexReport, CheckError> {
    let models: Vec<_> = models.iter().map(ToString::to_string).collect();
    check(&run(lines), &models, &SearchBudget::Steps)
}

/// Returns the verdict with its reasons, or the reason for a refusal.
fn judged<L: AsRef<str>>(models: &[&str], lines: &[L]) -> String {
    match checked_as(models, lines) {
        Ok(report) => summary(&report),
        Err(error) => format!("refused: {error}"),
    }
}

/// The values of the invocation and the completion of an acquire, and those of its release.
type Hold = [String; 4];

/// Returns a history in which the processes 0 and 1 each hold a lock, one after the other or at the same time.
fn two_holds(holds: &[Hold; 2], overlaps: bool) -> Vec<String> {
    let mut ops = Vec::new();
    for (process, [acquire, acquired, release, released]) in holds.iter().enumerate() {
        ops.push([format!("{process} invoke acquire {acquire}"), format!("{process} ok acquire {acquired}")]);
        ops.push([format!("{process} invoke release {release}"), format!("{process} ok release {released}")]);
    }
    if overlaps {
        // The second acquire moves ahead of the first release.
        ops.swap(1, 2);
    }
    ops.concat()
}

/// Fills in a form: `L` is the lock, `P` the process, `T` a token, and `A` and `R` are the IDs of the two requests.
fn holds(form: [&str; 4], locks: [&str; 2]) -> [Hold; 2] {
    [0, 1].map(|process| {
        form.map(|value| {
            value
                .replace('L', locks[process])
                .replace('P', &process.to_string())
                .replace('T', &format!("7{process}"))
                .replace('A', &format!("1{process}"))
                .replace('R', &format!("2{process}"))
        })
    })
}

/// Returns the verdict on two holds of the given form, or `refused`.
fn word(form: [&str; 4], locks: [&str; 2], overlaps: bool) -> String {
    let judged = judged(&[], &two_holds(&holds(form, locks), overlaps));
    judged.split(':').next().unwrap_or_default().to_owned()
}

#[test]
fn request_ids_tokens_and_statuses_are_no_names() {
    let uuid = |id| format!("\"0b6f3c1e-52d4-4a07-9c11-7e20a4d8f3{id}\"");
    for form in [
        ["\"A\"", "{:client \"nP\", :fence T, :uid \"A\"}", "\"R\"", "{:client \"nP\", :fence 0, :uid \"R\"}"],
        ["A", "{\"uid\" A}", "A", "{\"uid\" A}"],
        [&uuid("A"), &uuid("A"), &uuid("R"), &uuid("R")],
        ["A", "A", "R", "R"],
        ["nil", "T", "nil", ":timeout"],
        ["nil", "{:token T}", "T", "T"],
        ["[nil A]", "[nil A]", "[nil R]", "[nil R]"],
    ] {
        assert_eq!([false, true].map(|overlaps| word(form, [""; 2], overlaps)), ["valid", "invalid"], "{form:?}");
    }
}

#[test]
fn a_lock_is_found_wherever_its_operations_name_it() {
    for form in [
        ["[L 5]", "[L 5 T]", "[nil nil]", "[L nil T]"],
        ["[L P]", "[L P]", "[L nil]", "[L nil]"],
        ["[L A]", "[L A]", "[L R]", "[L R]"],
        ["[nil nil]", "[L T]", "[nil nil]", "[L T]"],
        ["L", "L", "nil", "L"],
        ["L", "L", "nil", "nil"],
        ["L", "T", "T", "T"],
        ["nil", "{:lock L, :token T}", "nil", "{\"lock\" L}"],
        ["A, :lock L", "A", "R, :lock L", "R"],
    ] {
        let words = [(["1", "1"], false), (["1", "1"], true), (["1", "2"], true)].map(|(l, it)| word(form, l, it));
        // Two locks that nobody shares show no conflict, and no mutual exclusion either.
        assert_eq!(words, ["valid", "invalid", "unknown"], "{form:?}");
    }
}

#[test]
fn a_conflict_that_depends_on_the_reading_of_the_values_is_refused() {
    for form in [["[\"orders\" L]"; 4], ["nil", "\"L\"", "nil", "\"L\""], ["nil", "{:name L}", "L", "L"]] {
        let words = [(["1", "1"], false), (["1", "1"], true), (["1", "2"], true)].map(|(l, it)| word(form, l, it));
        assert_eq!(words, ["valid", "invalid", "refused"], "{form:?}");
    }
    let expected = "refused: the values do not show which lock each operation is for. If each value, or the first part \
                    of each pair, is the name of a lock, then lock 7 had two holders at once: operations 1 and 3. If \
                    both parts of each pair form the name of a lock, then no conflict was found.";
    assert!(judged(&[], &["0 ok acquire [7 1]", "1 ok acquire [7 2]"]).starts_with(expected));
    assert!(judged(&[], &["0 ok acquire 1", "0 ok release 2"]).starts_with("refused"));
    let counted = ["0 ok acquire 1", "0 ok release 2", "1 fail acquire 1", "1 ok acquire 2", "1 ok release 3"];
    assert!(judged(&[], &counted).starts_with("refused"), "each process numbers its own requests");
}

/// Returns the verdict on four holds. The first two overlap, and then the processes swap their locks.
fn word_after_swap(form: [&str; 4], [a, b]: [&str; 2]) -> String {
    // A leading digit gives the later holds request IDs and tokens of their own.
    let later_form = form.map(|value| value.replace('A', "1A").replace('R', "1R").replace('T', "1T"));
    let later = holds(later_form.each_ref().map(String::as_str), [b, a]);
    let lines = [two_holds(&holds(form, [a, b]), true), two_holds(&later, false)].concat();
    judged(&[], &lines).split(':').next().unwrap_or_default().to_owned()
}

#[test]
fn a_name_in_an_unexpected_place_causes_no_false_alarm() {
    for form in [
        ["[A L]", "[A L]", "[R L]", "[R L]"],
        ["nil", "L", "nil", "nil"],
        ["nil", "[L T]", "nil", "nil"],
        ["nil", "[:orders L]", "nil", "[:orders L]"],
        ["[:orders L]", "[:orders L]", "nil", "nil"],
        ["nil", "{:id L, :token T}", "nil", "{:id L}"],
        ["A", "{:name L, :uid A}", "R", "{:uid R}"],
        ["A", "L", "R", "L"],
        ["5000", "L", "nil", "L"],
    ] {
        assert_eq!([["1", "1"], ["1", "2"]].map(|it| word_after_swap(form, it)), ["invalid", "refused"], "{form:?}");
    }
}

#[test]
fn owners_servers_lease_times_and_counters_excuse_no_conflict() {
    for form in [
        ["nil", "{:session P}", "nil", "{:session P}"],
        ["nil", "{:node L}", "nil", "{:node L}"],
        ["[7 L]", "[7 L T]", "[nil nil]", "[7 nil T]"],
    ] {
        assert_eq!(word_after_swap(form, ["1", "2"]), "invalid", "{form:?}");
    }
    let with_terms = |terms: [u8; 5]| {
        let hold = |(process, term)| {
            let f = |line: &str| format!("{process} {line}");
            [f("invoke acquire nil"), f(&format!("ok acquire {term}")), f("ok release nil")]
        };
        let mut lines: Vec<_> = (0..).zip(terms).flat_map(hold).collect();
        lines.remove(2);
        judged(&[], &lines)
    };
    assert!(with_terms([1, 2, 2, 3, 3]).starts_with("invalid"));
    assert!(with_terms([1, 2, 2, 3, 2]).starts_with("refused"));
}

#[test]
fn only_the_first_parts_of_a_value_are_tried_as_names() {
    let after = |count| word_after_swap(["nil", &format!("[{}L]", "0 ".repeat(count)), "nil", "nil"], ["1", "2"]);
    assert_eq!([parts::MAX_PARTS - 1, parts::MAX_PARTS].map(after), ["refused", "invalid"]);
}

#[test]
fn a_value_that_each_hold_has_to_itself_may_be_a_request_id() {
    let uuid = "\"0b6f3c1e-52d4-4a07-9c11-7e20a4d8f3A\"";
    assert_eq!([false, true].map(|overlaps| word([uuid; 4], [""; 2], overlaps)), ["valid", "refused"]);
    assert_eq!(word_after_swap(["A", "A", "nil", "nil"], [""; 2]), "refused");
    assert_eq!(judged(&[], &[1, 2, 3, 4].map(|lock| format!("0 ok acquire {lock}"))), "valid: ");
}

#[test]
fn a_release_of_an_unknown_lock_is_refused_if_it_matters() {
    let with = |rest: &[&str]| judged(&[], &[&["0 ok acquire 1", "0 ok acquire 2", "1 fail acquire 1"], rest].concat());
    assert!(with(&["0 ok release nil"]).starts_with("refused: the release at index 6 names no lock"));
    assert_eq!(with(&["0 info release nil"]), "valid: ");
    assert!(with(&["0 info release nil", "1 ok acquire 1"]).starts_with("refused"));
}

#[test]
fn the_processes_of_one_thread_do_not_share_a_lock() {
    let lines = ["0 ok acquire :a", "1 ok acquire :b", "0 info release :a", "2 ok acquire :a"];
    assert!(judged(&[], &lines).starts_with("unknown"));
}

#[test]
fn each_new_holder_needs_a_greater_token() {
    for result in ["{:fence #}", "{\"token\" #}", "#", "[nil #]", "nil, :token #"] {
        let with = |models: &[&str], tokens: [&str; 2]| {
            let holds = tokens.map(|it| ["nil", &result.replace('#', it), "nil", "{:fence 0}"].map(str::to_owned));
            checked_as(models, &two_holds(&holds, false)).expect("not ambiguous")
        };
        let expected =
            "invalid: operation 5 acquired the lock with the fencing token 5, although operation 1 had got 7";
        assert_eq!(summary(&with(&[FENCING_TOKENS], ["7", "5"])), expected, "{result}");
        let verdicts =
            [["7", "7"], ["7", "0"], ["-1", "8"], ["7", "nil"]].map(|it| with(&[FENCING_TOKENS], it).verdict());
        assert_eq!(verdicts, [Verdict::False, Verdict::False, Verdict::True, Verdict::Unknown], "{result}");
        let ignored = with(&[], ["7", "5"]);
        assert_eq!(
            (ignored.verdict(), ignored.caveats()),
            (Verdict::True, vec![Caveat::IgnoredTokens(FENCING_TOKENS)])
        );
    }
    let names = judged(&[FENCING_TOKENS], &["0 ok acquire 1", "0 ok release 1", "1 ok acquire 1"]);
    assert!(names.starts_with("unknown") && names.contains("operation 1 returned no integer token"), "{names}");
}

#[test]
fn a_reentrant_lock_is_free_after_as_many_releases_as_acquires() {
    let twice = ["0 ok acquire nil", "0 ok acquire nil", "0 ok release nil"];
    let with = |rest: &[&str]| judged(&[REENTRANT], &[&twice[..], rest].concat());
    assert_eq!(with(&["0 ok release nil", "1 ok acquire nil"]), "valid: ");
    assert_eq!(with(&["0 info release nil", "1 ok acquire nil"]), "valid: ");
    assert_eq!(with(&["1 ok acquire nil"]), "invalid: the lock had two holders at once: operations 3 and 7");
    assert_eq!(with(&["1 ok release nil"]), "invalid: operation 7 released the lock, which its owner did not hold");
    let hint = "Both acquires belong to process 0. If the lock is re-entrant, pass --consistency-models reentrant.";
    assert_eq!(lines_of(&checked(&twice)).last().map(String::as_str), Some(hint));
}

#[test]
fn an_owner_outlives_its_process() {
    let crash = ["0 ok acquire nil", "1 fail acquire nil", "0 info acquire nil"];
    let report = checked_as(&[REENTRANT], &[&crash[..], &["5 ok release nil"]].concat()).expect("not ambiguous");
    assert_eq!((report.verdict(), report.caveats()), (Verdict::True, vec![Caveat::OwnersAreThreads(5)]));
    assert!(judged(&[REENTRANT], &[&crash[..], &["1 ok release nil"]].concat()).starts_with("invalid"));
    let named = |owner| {
        let release = format!("1 ok release {{:client {owner}}}");
        judged(&[REENTRANT], &["0 invoke acquire nil", "0 ok acquire {:client :a}", "1 invoke release nil", &release])
    };
    assert!(named(":a").starts_with("valid") && named(":b").starts_with("invalid"));
}

#[test]
fn the_holder_of_a_reentrant_lock_keeps_its_token() {
    let with = |token| {
        let again = format!("0 ok acquire {token}");
        judged(
            &[REENTRANT, FENCING_TOKENS],
            &["0 invoke acquire nil", "0 ok acquire 7", "0 invoke acquire nil", &again],
        )
    };
    assert!(with(7).starts_with("valid") && with(8).starts_with("invalid"));
}

#[test]
fn two_holders_are_named_with_the_late_release() {
    let earlier = ["2 ok acquire \"a\"", "2 ok release \"a\""];
    let report =
        checked(&[&earlier[..], &["0 ok acquire \"a\"", "1 ok acquire \"a\"", "0 info release \"a\""]].concat());
    let expected = [
        "lock \"a\" had two holders at once: operations 5 and 7",
        "Operation 5 acquired the lock, and so did operation 7. No release can have taken effect between them.",
        "The first holder began its release only afterwards (operation 8).",
    ];
    assert_eq!(lines_of(&report), expected);
    assert_eq!(report.paragraphs()[0].ops, [5, 7, 8]);
}

#[test]
fn an_indeterminate_release_may_free_the_lock_but_a_failed_one_does_not() {
    let with = |release| checked(&["0 ok acquire nil", release, "1 ok acquire nil"]);
    assert_eq!(with("0 info release nil").verdict(), Verdict::True);
    assert_eq!(with("0 invoke release nil").verdict(), Verdict::True);
    let failed = with("0 fail release nil");
    assert_eq!(summary(&failed), "invalid: the lock had two holders at once: operations 1 and 5");
    assert!(lines_of(&failed)[2].contains("release (operation 3) is reported as failed"), "{failed:?}");
}

#[test]
fn a_release_needs_an_acquire_that_may_have_happened() {
    let with = |acquire| summary(&checked(&[acquire, "1 ok release nil", "1 ok acquire nil"]));
    assert_eq!(with("0 info acquire nil"), "valid: ");
    assert_eq!(with("0 fail acquire nil"), "invalid: operation 3 released the lock while nobody held it");
}

#[test]
fn locks_are_named_by_the_invocation_and_checked_separately() {
    let lines = ["0 invoke acquire [1 nil]", "0 ok acquire 2", "1 ok acquire 2", "0 fail acquire 2"];
    assert_eq!(summary(&checked(&lines)), "valid: ");
    let report = checked(&[&lines[..], &["3 ok acquire 1", "4 ok acquire 2"]].concat());
    let expected = "invalid: lock 1 had two holders at once: operations 1 and 7 (2 locks have this anomaly)";
    assert_eq!(summary(&report), expected);
}

#[test]
fn a_history_that_cannot_show_two_holders_is_unknown() {
    let expected = "unknown: mutual exclusion was not checked, because no acquire succeeded";
    assert_eq!(summary(&checked(&["0 fail acquire nil", "1 info acquire nil"])), expected);
    let named_after_clients = summary(&checked(&["0 ok acquire \"c0\"", "1 ok acquire \"c1\""]));
    assert!(named_after_clients.starts_with("unknown") && named_after_clients.contains("no two processes"));
}

#[test]
fn a_search_that_gives_up_is_unknown() {
    let waiters = 0..=super::super::search::MAX_OPEN;
    let turns = waiters.clone().flat_map(|it| [format!("{it} ok acquire nil"), format!("{it} ok release nil")]);
    let lines: Vec<_> = waiters.map(|it| format!("{it} invoke acquire nil")).chain(turns).collect();
    assert!(summary(&checked(&lines)).starts_with("unknown: the lock could not be checked: more than 128"));
}
