//! Checks that a printed trace contains and marks whatever the finding below it and the plan's faults refer to.

use test_support::prose::collapse_whitespace;

/// The actions that select one message, each with the word that the row of that message must have.
const ACTIONS: [(&str, &str); 5] = [
    ("lose", "DROPPED"),
    ("repeat", "DUPLICATED"),
    ("postpone", "POSTPONED"),
    ("delay", "LATENCY"),
    ("stale", "seq-kv"),
];

/// Returns the numbers that follow a noun, as in `message 4` or `messages 4, 5 and 6`, but not the 6 of `and 6 more`.
fn numbers(text: &str, noun: &str) -> Vec<u64> {
    text.to_lowercase().split(noun).skip(1).flat_map(leading_numbers).collect()
}

/// Returns the numbers of the list that starts the text after a noun.
fn leading_numbers(after_noun: &str) -> Vec<u64> {
    let list = after_noun.trim_prefix('s').trim_start_matches(' ');

    let mut found = Vec::new();
    for word in list.split_terminator(' ') {
        match word.trim_end_matches([',', ';', '.', ':', ')']).parse::<u64>() {
            Ok(number) => found.push(number),
            Err(_) if word == "more" => found.truncate(found.len().saturating_sub(1)),
            Err(_) if word == "and" && !found.is_empty() => {}
            Err(_) => break,
        }
        if word.contains([';', '.', ':', ')']) {
            break;
        }
    }
    found
}

/// Returns the finding at the end of a report, after its details if they have their own paragraph.
pub(crate) fn finding(report: &str) -> String {
    let (above, _) = report.rsplit_once("\n\nTo ").expect(report);
    let (_, finding) = above.split_once("\n\ndetails of the").or_else(|| above.rsplit_once("\n\n")).expect(report);
    finding.to_owned()
}

/// Checks a report, and returns the marked rows of its trace. A report without a trace has none.
pub(crate) fn checked_marks(report: &str) -> Vec<&str> {
    let Some((above, trace)) = report.split_once("\n\ntrace (") else { return Vec::new() };
    let plan = above.split_once("\n\ncause: ").map_or("", |(_, plan)| plan);
    let finding = collapse_whitespace(&finding(report));
    // A hint about the full test cites the events of that test.
    let finding = finding.split("(in the full test)").next().expect("a text").to_owned();

    let marked: Vec<_> = trace.lines().take_while(|row| !row.is_empty()).filter(|row| row.starts_with('>')).collect();
    for noun in ["message", "operation"] {
        let shown: Vec<_> = marked.iter().flat_map(|row| numbers(row, noun)).collect();
        for number in numbers(&finding, noun) {
            assert!(shown.contains(&number), "{noun} {number} is not marked:\n{report}");
        }
    }

    if !trace.contains("The plan's steps selected") {
        assert_steps_are_marked(plan, &marked, report);
    }
    marked
}

/// Asserts that each message on which a step of the plan acts has a marked row.
fn assert_steps_are_marked(plan: &str, marked: &[&str], report: &str) {
    for step in plan.lines() {
        if let [_, "s", action, src, ">", dest, ..] = step.split_whitespace().collect::<Vec<_>>()[..]
            && let Some((_, word)) = ACTIONS.iter().find(|(name, _)| *name == action)
        {
            let is_marked = marked.iter().any(|row| row.contains(&format!("{src} -> {dest} ")) && row.contains(word));
            assert!(is_marked, "the message of `{step}` is not marked:\n{report}");
        }
    }
}

#[test]
#[should_panic(expected = "message 7 is not marked")]
fn a_cited_message_without_a_mark_is_noticed() {
    let trace = "trace (…):\n> (message 4)\n> (message 5; STALE)\n  (message 7)";
    checked_marks(&format!("\n\n{trace}\n\nlost: (messages 4, 5 and\n 7).\n\nTo reproduce"));
}
