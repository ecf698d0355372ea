//! Checks that JSON results conform to `docs/results.schema.json`.

use gossip_gloomers::simulation::Workload;
use serde_json::{Value, json};
use test_support::recordings;
use test_support::run::{Folder, Outcome};

/// Keywords that do not constrain a value.
const ANNOTATIONS: [&str; 5] = ["$schema", "$id", "$comment", "title", "description"];

/// A validator for the subset of JSON Schema that our schema uses.
///
/// We do not use a library because the smallest JSON Schema crate (boon) adds 37 packages and about a minute of CPU
/// time to the test build.
pub(crate) struct Schema(Value);

impl Schema {
    /// Panics if `root` uses a keyword that the validator does not implement, so that no constraint is skipped.
    fn new(root: Value) -> Self {
        assert_supported(&root);
        Self(root)
    }

    pub(crate) fn ours() -> Self {
        let text = include_str!("../../../docs/results.schema.json");
        Self::new(serde_json::from_str(text).expect("the schema is JSON"))
    }

    /// Describes the first violation of `schema` by `value`, which is located at `path` in the document.
    fn violation(&self, schema: &Value, value: &Value, path: &str) -> Option<String> {
        if *schema == false {
            return Some(format!("{path} is not allowed"));
        }
        if let Some(reference) = schema["$ref"].as_str() {
            let pointer = reference.strip_prefix('#').expect("references are local");
            let target = self.0.pointer(pointer).expect("the reference resolves");
            if let Some(violation) = self.violation(target, value, path) {
                return Some(violation);
            }
        }

        if let Some(violation) = Self::type_or_value_violation(schema, value, path) {
            return Some(violation);
        }
        if let Some(variants) = schema["anyOf"].as_array() {
            let violations = variants.iter().map(|variant| self.violation(variant, value, path));
            if let Some(violations) = violations.collect::<Option<Vec<_>>>() {
                return Some(format!("{path} matches no variant: {}", violations.join("; ")));
            }
        }
        self.member_violation(schema, value, path)
    }

    /// Checks the keywords `type`, `enum` and `const`.
    fn type_or_value_violation(schema: &Value, value: &Value, path: &str) -> Option<String> {
        let kinds = schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
        if !schema["type"].is_null() && !kinds.iter().any(|kind| has_type(value, kind.as_str().expect("a type name"))) {
            return Some(format!("{path} is not of type {}: {value}", schema["type"]));
        }

        let is_outside_enum = schema["enum"].as_array().is_some_and(|allowed| !allowed.contains(value));
        if is_outside_enum || schema.get("const").is_some_and(|only| only != value) {
            return Some(format!("{path} must not be {value}"));
        }
        None
    }

    /// Checks the items of an array, or the entries of an object.
    fn member_violation(&self, schema: &Value, value: &Value, path: &str) -> Option<String> {
        if let Some(items) = value.as_array() {
            return items.iter().find_map(|item| self.violation(&schema["items"], item, &format!("{path}[]")));
        }

        let entries = value.as_object()?;
        let mut required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if let Some(missing) = required.find(|key| !entries.contains_key(*key)) {
            return Some(format!("{path} has no {missing}"));
        }
        entries.iter().find_map(|(key, value)| {
            let schema = schema["properties"].get(key).unwrap_or(&schema["additionalProperties"]);
            self.violation(schema, value, &format!("{path}.{key}"))
        })
    }

    pub(crate) fn assert_accepts(&self, results: &str, source: &str) {
        let results = serde_json::from_str(results).unwrap_or_else(|error| panic!("{source}: {error}: {results}"));
        assert_eq!(self.violation(&self.0, &results, "results"), None, "{source}");
    }
}

/// Asserts that [`Schema::violation`] implements every keyword in `schema`, including those in unused subschemas.
fn assert_supported(schema: &Value) {
    if schema.is_boolean() {
        return;
    }
    for (keyword, argument) in schema.as_object().expect("a schema is an object or a boolean") {
        match (keyword.as_str(), argument) {
            ("$defs" | "properties", Value::Object(schemas)) => schemas.values().for_each(assert_supported),
            ("anyOf", Value::Array(schemas)) => schemas.iter().for_each(assert_supported),
            ("items" | "additionalProperties", _) => assert_supported(argument),
            ("$ref", Value::String(_)) | ("enum" | "required", Value::Array(_)) | ("type" | "const", _) => {}
            (keyword, _) => {
                assert!(ANNOTATIONS.contains(&keyword), "the validator does not implement {keyword}: {argument}");
            }
        }
    }
}

fn has_type(value: &Value, kind: &str) -> bool {
    match kind {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("unknown type {other}"),
    }
}

#[test]
fn results_of_every_workload_match_the_schema() {
    let schema = Schema::ours();
    let folder = Folder::new();
    for workload in Workload::ALL.map(Workload::name) {
        let line = "--node-count 2 --concurrency 2n --rate 20 --time-limit 5 --nemesis partition,kill --seed 1";
        let line = format!("test -w {workload} --json --virtual-time {line}");
        let results = folder.run(&line).text;
        schema.assert_accepts(&results, workload);
    }
}

#[test]
fn results_of_invalid_runs_match_the_schema() {
    let schema = Schema::ours();
    let folder = Folder::new();
    let results = folder.run("test -w echo --json --bin /nonexistent").text;
    schema.assert_accepts(&results, "a test that could not be run");
    for run in recordings::runs().iter().filter(|run| run.is_invalid()) {
        std::fs::write(folder.path().join("history.edn"), run.file("history.edn")).expect("the file is writable");
        let Outcome { status, text: results, .. } =
            folder.run_args(&["check", "history.edn", "--json", "-w", run.workload()]);
        assert_eq!(status, 1, "{}", run.name());
        schema.assert_accepts(&results, &run.name());
    }
}

#[test]
fn results_of_locks_queues_and_banks_match_the_schema() {
    let schema = Schema::ours();
    let folder = Folder::new();
    let transfer = ("transfer", json!({ "from": 0, "to": 1, "amount": 2 }));
    for (options, ops) in [
        ("-w mutex", [("acquire", json!("a")), ("acquire", json!("a"))]),
        ("-w queue --consistency-models exactly-once,fifo", [("enqueue", json!(1)), ("drain", json!([1, 1]))]),
        ("-w bank --initial-value 10", [transfer, ("read", json!({ "0": 3, "1": 5 }))]),
    ] {
        let entry = |kind, (f, value): &(&str, _)| json!({ "type": kind, "process": 0, "f": f, "value": value });
        let history = ops.iter().flat_map(|op| [entry("invoke", op), entry("ok", op)]).collect::<Vec<_>>();
        std::fs::write(folder.path().join("history.json"), json!(history).to_string()).expect("the file is writable");
        let line = format!("check history.json --json {options}");
        let Outcome { status, text: results, .. } = folder.run(&line);
        assert!(status == 1 && !results.contains("no effect"), "{options}: {results}");
        schema.assert_accepts(&results, options);
    }
}

#[test]
fn the_validator_finds_violations() {
    let schema = Schema::ours();
    for (results, expected) in [
        (r#"{"valid": 1, "error": "no"}"#, "results.valid is not of type \"null\": 1"),
        (r#"{"valid": null}"#, "results has no error"),
        (r#"{"valid": null, "error": "no", "more": 1}"#, "results.more is not allowed"),
    ] {
        let results = serde_json::from_str(results).expect("JSON");
        let violation = schema.violation(&schema.0, &results, "results").expect("a violation");
        assert!(violation.contains(expected), "{violation}");
    }
}

#[test]
fn the_validator_applies_keywords_next_to_ref_and_any_of() {
    for root in [
        json!({ "$ref": "#/$defs/any", "$defs": { "any": true }, "required": ["a"] }),
        json!({ "anyOf": [true], "required": ["a"] }),
    ] {
        let schema = Schema::new(root);
        assert_eq!(schema.violation(&schema.0, &json!({}), "results").as_deref(), Some("results has no a"));
    }
}

#[test]
#[should_panic(expected = "the validator does not implement minimum")]
fn the_validator_rejects_unimplemented_keywords_even_in_unused_definitions() {
    Schema::new(json!({ "$defs": { "unused": { "properties": { "count": { "type": "integer", "minimum": 0 } } } } }));
}
