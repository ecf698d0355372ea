//! Tests of reading histories in every format, and of the limits on their size.

use std::assert_matches;

use super::*;
use crate::history::Process;

fn read(text: &str) -> History {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn problem(text: &str) -> String {
    text.parse::<History>().expect_err(text).to_string()
}

#[test]
fn an_operation_is_the_same_in_every_form() {
    let map = "{:index 4, :time -1, :type :ok, :process 3, :f :txn, :value [[:r 1 2]], :final? true, :error :late}";
    let strings = r#"{"index" 4 "time" -1 "type" "ok" "process" 3 "f" "txn" "value" [["r" 1 2]] "final?" true}"#;
    let json = r#"{"index":4,"time":-1,"type":"ok","process":3,"f":"txn","value":[["r",1,2]],"final?":true}"#;
    let spaced = json.replace(':', " : ").replace(',', " ,\n\t");
    for text in [map, strings, json, &spaced] {
        let record = format!("#jepsen.history.Op{text}");
        for text in [text, &record, &format!("[{text},]"), &format!("\r\n(\n{text}\r\n)"), &format!("[\n{text}\n]")] {
            let history = read(text);
            let [op] = history.ops() else { panic!("{text}: one operation") };
            assert_eq!((op.index, op.time, op.kind, op.process), (4, -1, OpKind::Ok, Process::Client(3)));
            assert_eq!((&*op.f, op.value.to_string()), ("txn", "[[:r 1 2]]".to_owned()), "{text}");
            assert!(op.is_final(), "{text}");
        }
    }
}

#[test]
fn lines_of_history_txt_are_read_as_they_are_written_pasted_or_logged() {
    let text = "0\t:invoke\t:read\tnil\n0\t:fail\t:read\tnil\tkey does not exist: (x\n\
                :nemesis  :info  :start-partition  :one\nINFO [2026-01-02 03:04] jepsen.util - 1 :invoke :read nil";
    let history = read(text);
    let processes: Vec<_> = history.ops().iter().map(|op| op.process).collect();
    assert_eq!(processes, [Process::Client(0), Process::Client(0), Process::Nemesis, Process::Client(1)]);
    assert_eq!(history.ops()[1].error, Some(Value::str("key does not exist: (x")));
}

#[test]
fn every_kind_of_line_end_gives_the_same_history_or_an_error() {
    let txt = "; a comment\n0\t:invoke\t:read\tnil\n0\t:ok\t:read\t3\n";
    let edn = "; a comment\n{:type :invoke,\n:f :read} ; another\n{:type :ok, :f :read, :value 3}";
    for (text, end) in [txt, edn].into_iter().flat_map(|text| [(text, "\r"), (text, "\r\n")]) {
        assert_eq!(read(&text.replace('\n', end)), read(text), "{end:?}");
        assert_eq!(read(text).ops().len(), 2);
    }
    assert!(problem("0 :invoke :read nil\r7").starts_with("the operation on line 2 "));
    assert!(problem("0 :invoke :read nil \u{2028}0 :ok :read 3").ends_with("with more text after its value"));
}

#[test]
fn a_line_of_history_txt_does_not_swallow_further_operations() {
    for kind in ["invoke", "ok", "fail", "info"] {
        let problem = problem(&format!("0 :{kind} :read 1 0 :invoke :read nil 0 :ok :read 2"));
        assert!(problem.ends_with("more text after its value") || problem.ends_with("the same line"), "{problem}");
    }
    assert!(problem("0 :ok :read 1 2").ends_with("more text after its value"));
    assert_eq!(read("0 :ok :read 1 ; a comment\n0 :fail :read nil [11 :info :busy]").ops().len(), 2);
}

#[test]
fn a_nul_character_is_named_as_the_cause_of_a_syntax_error_but_a_string_may_have_one() {
    for op in ["{:type :invoke, :f :read}", r#"{"type": "invoke", "f": "read"}"#, "0 :invoke :read nil"] {
        let in_utf_16: String = op.chars().flat_map(|character| [character, '\0']).collect();
        let problem = problem(&format!("{op}\n{in_utf_16}\n"));
        assert!(problem.starts_with("line 2 ") && problem.ends_with(HAS_NUL), "{problem}");
    }
    assert_eq!(read("{:type :invoke, :f :echo, :value \"\0\"}").ops().len(), 1);
}

#[test]
fn a_byte_order_mark_between_operations_is_named() {
    for op in ["{:type :invoke, :f :read}", "0 :invoke :read nil"] {
        let problem = problem(&format!("{op}\n\u{feff}{op}"));
        assert!(problem.contains("line 2 of the history begins with a byte order mark"), "{problem}");
    }
}

#[test]
fn an_invalid_entry_is_rejected_with_its_line() {
    for (text, expected) in [
        ("\n7", "the operation on line 2 of the history is neither a map, such as"),
        ("[\n{:type :ok, :process 0, :f :a}\n {:type :ok}]", "the operation on line 3 of the history has no :f"),
        (
            "{:type :ok, :f :a, :process 0}\n{:type :ok, :f :a}",
            "the operation on line 2 of the history has no :process",
        ),
        ("{:type :ok", "the history is neither EDN nor JSON: line 1, column 1: unterminated collection"),
        ("{}\n{:type\n:ok", "the operation on line 1 of the history has no :type"),
        ("\n[{:type :ok, :f :a}", "line 3 of the history cannot be read: the file ends before the list"),
        ("{:type :maybe}", "the operation on line 1 of the history has a :type other than"),
        ("{:index -1}", "the operation on line 1 of the history has a negative or non-integer :index"),
        ("{:type :ok, :f 1}", "the operation on line 1 of the history has an :f that is neither a keyword"),
        ("{:type :ok, :f :a, :type :ok}", "the operation on line 1 of the history has a duplicate key"),
        ("{:key 1, \"key\" 2}", "the operation on line 1 of the history has a duplicate key"),
        ("#inst{:type :ok}", "the operation on line 1 of the history has a tag other than"),
    ] {
        assert!(problem(text).starts_with(expected), "{text}: {}", problem(text));
    }
}

/// A stream that repeats a text forever.
struct Endless {
    text: Vec<u8>,
    offset: usize,
}

impl io::Read for Endless {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = (&self.text[self.offset..]).read(buffer)?;
        self.offset = (self.offset + count) % self.text.len();
        Ok(count)
    }
}

const SMALL: Limits = Limits { text_bytes: 1 << 18, entries: 20_000, empty_lines: 1_000, memory_percent: 100 };

fn excess_of_endless(text: &str, limits: Limits) -> Excess {
    match History::read_within(io::BufReader::new(Endless { text: text.into(), offset: 0 }), limits) {
        Err(HistoryError::TooLarge { excess, .. }) => excess,
        other => panic!("{text}: {other:?}"),
    }
}

#[test]
fn every_kind_of_endless_input_is_refused() {
    let excess = |text: &str| excess_of_endless(text, SMALL);
    for text in ["\0", " ", "\r", "é", "{:type :invoke, :f :read} "] {
        assert_eq!(excess(text), Excess::Line(SMALL.text_bytes), "{text:?}");
    }
    for text in ["\n", "[]\n", "#_\n1\n", &format!(";{}\n", "x".repeat(10_000))] {
        assert_eq!(excess(text), Excess::Gap(SMALL.empty_lines, SMALL.text_bytes), "{text:?}");
    }
    for text in ["0 :invoke :read nil\n", "{:type :invoke,\n:process 0, :f :read}\n"] {
        assert_eq!(excess(text), Excess::Entries(SMALL.entries), "{text:?}");
    }
    assert_matches!(excess("{:value\n"), Excess::Entry(..));
}

#[test]
#[cfg(target_os = "linux")]
fn entries_may_not_fill_the_memory() {
    let entry = op(&format!(":f :read, :value \"{}\"", "x".repeat(100_000)));
    assert_eq!(excess_of_endless(&entry, Limits { memory_percent: 0, ..SMALL }), Excess::Memory(0));
}

#[test]
fn a_history_may_be_longer_than_the_text_that_is_held_in_memory() {
    let entries = " {\"type\": \"invoke\",\r\n  \"process\": 0,\n  \"f\": \"read\"},\n".repeat(SMALL.entries);
    let history = History::read_within(format!("[\n{entries}]").as_bytes(), SMALL).expect("within the limits");
    assert_eq!(history.ops().len(), SMALL.entries);
    let line = 3 * SMALL.entries + 2;
    let expected = format!("line {line}, column 2: unterminated collection");
    assert!(problem(&format!("[\n{entries} {{\n")).ends_with(&expected));
}

fn op(rest: &str) -> String {
    format!("{{:type :invoke, :process 0, {rest}}}\n")
}

#[test]
fn missing_indices_default_to_positions_and_time_may_decrease() {
    let indices = |text: &str| read(text).ops().iter().map(|op| op.index).collect::<Vec<_>>();
    assert_eq!(indices(&[op(":f :read, :time 5"), op(":f :read, :time 4")].concat()), [0, 1]);
    assert_eq!(indices(&[op(":f :read, :index 3"), op(":f :read, :index 7")].concat()), [3, 7]);
}

#[test]
fn indices_must_increase_and_a_completion_must_match_its_invocation() {
    let again = [op(":f :read, :index 3"), op(":f :read, :index 3")].concat();
    assert!(problem(&again).ends_with("line 2 of the history has an :index that is not greater than the previous one"));
    let turned = op(":f :read") + "{:type :ok, :process 0, :f :write}";
    assert_eq!(
        problem(&turned),
        "the :write at index 1 of the history completes an operation that was invoked as :read"
    );
}

#[test]
fn process_ids_come_from_names_or_from_pending_operations() {
    let op = |kind: &str, f: &str, process: &str| format!("{{:type :{kind}, :f :{f}{process}}}\n");
    let numbers = |ops: &[String]| {
        let history = read(&ops.concat());
        assert_eq!(history.unpaired(), None);
        history.ops().iter().map(|op| op.process).collect::<Vec<_>>()
    };
    let [zero, one] = [0, 1].map(Process::Client);
    let [ann, bob] = [", :process \"ann\"", ", :process :bob"];
    let named = [op("invoke", "a", ann), op("invoke", "a", bob), op("ok", "a", ann), op("ok", "a", bob)];
    assert_eq!(numbers(&named), [zero, one, zero, one]);
    let absent = [op("invoke", "a", ""), op("invoke", "b", ""), op("ok", "a", ""), op("ok", "b", "")];
    assert_eq!(numbers(&absent), [zero, one, zero, one]);
    let unclear = [op("invoke", "a", ""), op("invoke", "a", ""), op("ok", "a", "")].concat();
    assert!(
        problem(&unclear).ends_with("line 3 of the history has no :process and matches several pending invocations")
    );
    let mixed = [op("invoke", "a", ", :process 0"), op("invoke", "a", ann)].concat();
    assert!(problem(&mixed).ends_with("line 2 of the history has a non-numeric :process, unlike earlier operations"));
}
