//! Tests how the answers of checker programs are read.

use serde_json::json;

use super::*;
use crate::judge::AddedFindings;

const LINES: &str = r#"
{:index 10, :time 1, :type :invoke, :process 0, :f :read, :value nil, :final? true}
{:index 11, :time 2, :type :info, :process :nemesis, :f :kill, :value ["n1"]}
{:index 12, :time 3, :type :fail, :process 0, :f :read, :value nil, :final? true, :error :timeout}"#;

fn history() -> History {
    LINES.parse().expect("a history")
}

fn report(stdout: &str, stderr: &str) -> CheckerReport {
    CheckerReport::of(Filtered { stdout: Ok(stdout.into()), stderr: stderr.into() }, &history())
}

fn invalid(findings: impl IntoIterator<Item = Json>) -> CheckerReport {
    report(&json!({"valid": false, "findings": Vec::from_iter(findings)}).to_string(), "")
}

fn named(anomaly: &str) -> Json {
    json!({"anomaly": anomaly, "message": "m"})
}

#[test]
fn the_input_of_a_checker_is_a_history_that_gloomers_can_read() {
    let lines: Vec<_> = history().ops().iter().map(json_line).collect();
    let last =
        r#"{"index":12,"time":3,"type":"fail","process":0,"f":"read","value":null,"final?":true,"error":"timeout"}"#;
    assert_eq!(lines[2], last);
    let read: History = lines.join("\n").parse().expect("a history");
    assert!(read.ops()[0].is_final() && !read.ops()[1].is_client());
    assert_eq!(read.ops().iter().map(json_line).collect::<Vec<_>>(), lines);
}

#[test]
fn only_a_valid_verdict_has_no_reason() {
    for (stdout, verdict, anomalies) in [
        (r#"{"valid": true}"#, Verdict::True, &[][..]),
        ("\n{\"valid\": true,\n \"findings\": null}\n", Verdict::True, &[]),
        (r#"{"valid": false, "findings": []}"#, Verdict::False, &["invalid"]),
        (r#"{"valid": "unknown"}"#, Verdict::Unknown, &["undecided"]),
        (
            r#"{"valid": "unknown", "findings": [{"anomaly": "no read", "message": ""}]}"#,
            Verdict::Unknown,
            &["no read"],
        ),
    ] {
        let report = report(stdout, "a log line");
        let names: Vec<_> = report.violations().iter().map(|violation| violation.anomaly.name()).collect();
        assert_eq!((report.verdict(), report.is_broken(), &*names), (verdict, false, anomalies), "{stdout}");
    }
}

#[test]
fn a_bad_answer_is_unknown_with_its_reason_and_the_end_of_stderr() {
    let with = |finding: Json| json!({"valid": false, "findings": [finding]}).to_string();
    for (stdout, reason) in [
        (" \n".to_owned(), "printed nothing"),
        ("[true]".to_owned(), "must print one JSON object"),
        ("checking\n{\"valid\": true}".to_owned(), "it printed: checking\\n{"),
        (r#"{"valid": true} {"valid": false}"#.to_owned(), "trailing characters"),
        (r#"{"valid": false, "valid": true}"#.to_owned(), "duplicate field `valid`"),
        (r#"{"valid": true, "finding": [1]}"#.to_owned(), "unknown field `finding`"),
        ("{}".to_owned(), "missing field `valid`"),
        (r#"{"valid": "true"}"#.to_owned(), "not to \"true\""),
        (json!({"valid": true, "findings": [named("a")]}).to_string(), "contradicts itself"),
        (with(json!("lost")), "expected an object with \"anomaly\" and \"message\""),
        (with(json!({"anomaly": "a", "message": "m", "ops": [10, 2]})), "named operation 2,"),
        (with(json!({"anomaly": "a", "message": "m", "ops": [-1]})), "integer `-1`"),
    ] {
        let stderr: Vec<_> = (0..=MAX_LINES).map(|line| format!("line {line}")).collect();
        let report = report(&stdout, &stderr.join("\n"));
        assert!(report.verdict() == Verdict::Unknown && report.is_broken(), "{stdout}");
        assert!(report.violations()[0].sentence.contains(reason), "{stdout}: {:?}", report.violations());
        assert_eq!(report.stderr, stderr[1..]);
        assert_eq!(report.paragraphs()[0].details.last(), Some(&format!("  line {MAX_LINES}")));
    }
}

#[test]
fn a_name_is_a_few_plain_words() {
    for name in ["G-single", "lost update", "über_1", &"a".repeat(MAX_NAME)] {
        assert_eq!(invalid([named(name)]).violations()[0].anomaly.name(), name);
    }
    for name in ["", " a", "verdict  valid", "::error", "<b>", "a\nb", RESERVED_NAME, &"a".repeat(MAX_NAME + 1)] {
        assert!(invalid([named(name)]).error.is_some_and(|error| error.contains("named an anomaly")), "{name}");
    }
}

#[test]
fn the_number_of_anomalies_is_limited() {
    let report = |count| invalid((0..count).map(|number| named(&format!("a{number}"))));
    assert_eq!(report(MAX_ANOMALIES).violations().len(), MAX_ANOMALIES);
    assert!(report(MAX_ANOMALIES + 1).error.is_some_and(|error| error.contains("different anomalies")));
}

#[test]
fn a_long_finding_says_how_much_was_left_out() {
    let paragraph = |lines, ops| {
        let finding = json!({"anomaly": "a", "message": "line\n".repeat(lines), "ops": vec![11; ops]});
        invalid([finding]).paragraphs().remove(0)
    };
    let (full, long) = (paragraph(MAX_LINES, MAX_OPS), paragraph(MAX_LINES + 1, MAX_OPS + 2));
    assert_eq!((full.details.len(), full.ops.len(), &long.ops), (MAX_LINES - 1, MAX_OPS, &full.ops));
    assert_eq!(long.details[MAX_LINES - 1..], ["… 1 more line", "… 2 more operations"]);
}

#[test]
fn frequent_findings_do_not_hide_a_rare_one_and_all_are_read_back_from_the_results() {
    let rare = json!({"anomaly": "rare", "message": "title\ndetail", "ops": [12, 10]});
    let report = invalid(vec![named("frequent"); MAX_CASES + 2].into_iter().chain([rare]));
    let sentences: Vec<_> = report.violations().into_iter().map(|violation| violation.sentence).collect();
    assert_eq!(sentences, ["frequent: m (and 6 more)", "rare: title"]);
    let added = [AddedReport { check: Check::Checker, report: Box::new(report) }];
    let findings = AddedFindings::of(&added);
    assert_eq!((findings.paragraphs.len(), findings.omitted), (MAX_CASES + 1, 2));
    assert_eq!(findings.paragraphs[MAX_CASES].ops, [12, 10]);
    assert_eq!(AddedFindings::stored(&json!({"checker": added[0].to_edn()})), findings);
}
