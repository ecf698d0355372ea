//! Edits of the requests in a plan.

use std::collections::{BTreeSet, HashSet};

use gossip_gloomers_checker::json;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};
use gossip_gloomers_simulator::workload::roles::Role;
use serde_json::Value as Json;

use super::edits::{Class, map_actions, operations, retain};

/// Returns the request of an operation, or null for a turn.
fn request(step: &ScenarioStep) -> Json {
    let ScenarioAction::Invoke { request, .. } = &step.action else { return Json::Null };
    json::tree(request).expect("the plan is valid")
}

/// Returns the test after `edit` has changed its requests. `edit` also receives the index of the operation. An
/// operation is removed if its request is no longer valid.
fn edited(test: &TestConfig, mut edit: impl FnMut(usize, &mut Json)) -> TestConfig {
    let descriptor = test.workload.descriptor();
    let mut index = 0;
    map_actions(test, &test.nodes, |action| {
        let mut action = action.clone();
        let ScenarioAction::Invoke { request, .. } = &mut action else { return Some(action) };
        let mut json = json::tree(request).expect("the plan is valid");
        edit(index, &mut json);
        index += 1;

        // The round trip through an invocation validates the request.
        let invocation = descriptor.invocation(&json).ok()?;
        *request = descriptor.request(invocation.f, &invocation.value);
        Some(action)
    })
}

/// Returns the keys of each operation.
pub(super) fn keys(test: &TestConfig) -> Vec<BTreeSet<String>> {
    let keys_of = |step| {
        let mut keys = BTreeSet::new();
        test.workload.descriptor().visit_request(&mut request(step), &mut |role, json| {
            if role == Role::Key {
                keys.insert(json.to_string());
            }
        });
        keys
    };
    operations(test).map(keys_of).collect()
}

/// Returns the type of each operation's request.
fn request_types(test: &TestConfig) -> Vec<String> {
    operations(test).map(|step| request(step)["type"].to_string()).collect()
}

/// Returns a variant for each type of request, without the operations of that type.
pub(super) fn without_each_type(test: &TestConfig) -> Vec<TestConfig> {
    let types = request_types(test);
    let without = |unwanted: &String| retain(test, Class::Operation, |index| types[index] != *unwanted);
    BTreeSet::from_iter(&types).into_iter().map(without).collect()
}

/// Returns the test with only the operations that have the same type as the one at `index`.
pub(super) fn with_type_of(test: &TestConfig, index: usize) -> TestConfig {
    let types = request_types(test);
    retain(test, Class::Operation, |other| types.get(other) == types.get(index))
}

/// Returns the lists in a request that have several elements, such as the steps of a transaction.
fn shrinkable_lists(request: &mut Json) -> impl Iterator<Item = &mut Vec<Json>> {
    let fields = request.as_object_mut().into_iter().flat_map(|fields| fields.values_mut());
    fields.filter_map(Json::as_array_mut).filter(|list| list.len() > 1)
}

/// Returns the number of parts that can be removed from requests: the elements of the lists that have several.
pub(super) fn count_parts(test: &TestConfig) -> usize {
    let count = |step| shrinkable_lists(&mut request(step)).map(|list| list.len()).sum::<usize>();
    operations(test).map(count).sum()
}

/// Returns the test with only those of its [parts](count_parts) for whose index `keep` is true. An operation that loses
/// all of its parts is removed.
pub(super) fn retain_parts(test: &TestConfig, keep: impl Fn(usize) -> bool) -> TestConfig {
    let mut index = 0;
    edited(test, |_, request| {
        for list in shrinkable_lists(request) {
            list.retain(|_| {
                let is_kept = keep(index);
                index += 1;
                is_kept
            });
        }
    })
}

/// Returns the values of each operation, each with its key.
fn values(test: &TestConfig) -> Vec<Vec<(Json, Json)>> {
    operations(test).map(|step| test.workload.descriptor().values_of(&request(step))).collect()
}

/// Returns the number of values that are 0, plus the number of those that repeat an earlier value of their key.
pub(super) fn count_ambiguous_values(test: &TestConfig) -> usize {
    let values = values(test).concat();
    let zeros = values.iter().filter(|(_key, value)| *value == 0).count();
    let distinct: HashSet<_> = values.iter().collect();
    let repeats = values.len() - distinct.len();
    zeros + repeats
}

/// Returns the largest magnitude among the integer values of the requests, or 0 if there are none.
fn max_magnitude(test: &TestConfig) -> i64 {
    let integers = values(test).into_iter().flatten().filter_map(|(_key, value)| value.as_i64());
    integers.map(i64::saturating_abs).max().unwrap_or_default()
}

/// Returns the test in which each value for which `is_replaced` is true has become one that no request has, with the
/// same sign. `is_replaced` receives the index of the operation and the value.
fn with_unused_value(test: &TestConfig, is_replaced: impl Fn(usize, i64) -> bool) -> TestConfig {
    let unused = max_magnitude(test).saturating_add(1);
    edited(test, |index, request| {
        test.workload.descriptor().visit_request(request, &mut |role, json| {
            if role == Role::Values
                && let Some(value) = json.as_i64()
                && is_replaced(index, value)
            {
                *json = Json::from(if value < 0 { -unused } else { unused });
            }
        });
    })
}

/// Returns the test without the value 0, which a reader cannot tell from a default value that a program invented.
pub(super) fn without_zero(test: &TestConfig) -> TestConfig {
    with_unused_value(test, |_, value| value == 0)
}

/// Returns one variant for each operation that has a single value and repeats the value of an earlier operation. In
/// that variant, the operation gets a value that no request has.
pub(super) fn with_distinct_values(test: &TestConfig) -> impl Iterator<Item = TestConfig> {
    let values = values(test);
    let is_repeated = |&index: &usize| values[index].len() == 1 && values[..index].contains(&values[index]);
    let repeated: Vec<_> = (0..values.len()).filter(is_repeated).collect();
    repeated.into_iter().map(|target| with_unused_value(test, |index, _| index == target))
}
