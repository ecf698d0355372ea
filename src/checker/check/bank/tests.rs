//! Tests of the bank checker's verdicts and explanations.

use super::*;
use crate::check::testing::{lines_of, run, summary};

const TRANSFER: &str = "0 ok transfer {:from 0, :to 1, :amount 2}";

fn checked(lines: &[&str]) -> BankReport {
    check(&run(lines), &Value::Nil, &[]).expect("no total is given")
}

#[test]
fn read_skew_is_named_with_the_reference_and_the_overlapping_transfer() {
    let report = checked(&["1 ok read [5 5]", "1 invoke read nil", TRANSFER, "1 ok read [5 7]", "1 ok read [3 7]"]);
    let expected = [
        "operation 5 read a total of 12, but operation 1 read 10",
        "Operation 5 returned [5,7].",
        "The total is 10 in 2 of the 3 reads.",
        "Operation 4 overlaps the read, and moved 2 from account 0 to 1.",
    ];
    assert_eq!(lines_of(&report), expected);
    assert_eq!(report.paragraphs()[0].ops, [1, 4, 5]);
}

#[test]
fn lasting_damage_is_explained_once_with_the_transfers_since_the_last_right_read() {
    let (other, wrong) = (TRANSFER.replace("amount 2", "amount 1"), "1 ok read [0 8]");
    let report =
        checked(&["1 ok read [7 3]", TRANSFER, "1 ok read [5 5]", TRANSFER, &other, &other, &other, wrong, wrong]);
    assert_eq!((report.errors.len(), report.paragraphs().len()), (2, 1));
    assert_eq!(lines_of(&report)[3], "Operation 7 precedes the read, and moved 2 from account 0 to 1.");
    assert_eq!(report.paragraphs()[0].ops, [1, 7, 11, 13, 15]);
}

#[test]
fn the_total_is_given_or_read_before_any_transfer_or_that_of_most_reads() {
    let [odd, usual] = ["1 ok read [3 5]", "1 ok read [3 7]"];
    assert_eq!(checked(&[odd, TRANSFER, usual, usual]).total, Some(8));
    assert_eq!(checked(&[TRANSFER, odd, usual, usual]).total, Some(10));
    assert_eq!(checked(&[TRANSFER, odd, usual]).total, Some(8));
    let given = |total| check(&run(&[TRANSFER, usual]), &total, &[]);
    let expected = "invalid: operation 3 read a total of 10, but --initial-value is 11";
    assert_eq!(given(Value::Int(11)).map(|it| summary(&it)).as_deref(), Ok(expected));
    assert_eq!(given(Value::Int(10)).map(|it| it.verdict()), Ok(Verdict::True));
    assert!(given(Value::str("ten")).is_err());
}

#[test]
fn accounts_have_the_same_names_in_lists_and_in_json_and_edn_maps() {
    let transfer = "0 ok transfer {\"from\" 0, \"to\" 2, \"amount\" 2}";
    let reads = ["1 ok read {\"0\" 3, \"1\" 5, \"2\" 2}", "1 ok read {0 3, 1 5, 2 2}"];
    assert_eq!(summary(&checked(&[&["1 ok read [5 5]", transfer], &reads[..]].concat())), "valid: ");
}

#[test]
fn each_read_is_reported_with_its_first_error() {
    let with = |read| lines_of(&checked(&["1 ok read {:a 10, :b 0}", TRANSFER, read]));
    let unexpected = "operation 5 read account c, which neither operation 1 nor any transfer names";
    assert_eq!(with("1 ok read {:a nil, :c 0}")[0], unexpected);
    assert_eq!(with("1 ok read {:a -1, :b nil}")[0], "operation 5 read no balance for account b");
    assert_eq!(with("1 ok read {:a 11, :b -1}")[0], "operation 5 read a negative balance in account b");
    assert_eq!(with("1 ok read {:b -1}")[3], "Operation 5 lacks these accounts: a.");
    assert_eq!(with("1 ok read {:a 10}"), [""; 0], "an empty account may be omitted");
}

#[test]
fn overdrafts_can_be_allowed() {
    let history = run(&["1 ok read [1 0]", TRANSFER, "1 ok read [-1 2]"]);
    let verdict = |models: &[String]| check(&history, &Value::Nil, models).map(|it| it.verdict());
    assert_eq!([verdict(&[]), verdict(&[NEGATIVE_BALANCES.to_owned()])], [Ok(Verdict::False), Ok(Verdict::True)]);
}

#[test]
fn a_history_that_cannot_show_a_changed_total_is_unknown() {
    let (read, empty) = ("1 ok read [5 5]", "1 ok read {}");
    let cases: [(&[&str], &str); 5] = [
        (&[TRANSFER, "1 fail read nil"], "no read succeeded"),
        (&[empty, TRANSFER, empty], "no read returned any account"),
        (&[read, &TRANSFER.replace("ok", "fail"), read], "no transfer succeeded"),
        (&[read, read, TRANSFER], "every successful read ended before"),
        (&[TRANSFER, read], "only one read succeeded"),
    ];
    for (lines, reason) in cases {
        let found = summary(&checked(lines));
        assert!(found.starts_with(&format!("unknown: the total was not checked, because {reason}")), "{found}");
    }
}

#[test]
fn a_total_beyond_64_bits_does_not_overflow() {
    let read = format!("1 ok read [{0} {0}]", i64::MAX);
    let report = checked(&[&read, TRANSFER, "1 ok read [-1 -1]"]);
    assert_eq!(report.errors, [(5, Anomaly::WrongTotal)]);
    assert_eq!(report.to_edn().get("total").map(Value::to_json).as_deref(), Some("18446744073709551614"));
}
