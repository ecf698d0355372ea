//! Tests the HTTP and RESP clients in `examples/systems` against mock servers. Most claims are in `clients.py`.

use std::path::Path;

use test_support::tools;

use super::systems::{SYSTEMS, has_tomllib};
use super::{Run, SOURCES, can_trace, run, script};

const SUBJECT: &str = "the clients of the example systems";

/// Asserts that the tests of one class in `clients.py` pass.
fn assert_passes(class: &str) {
    if !tools::has(SUBJECT, "python3") {
        return;
    }
    let tests = Path::new(SOURCES).join("clients.py");
    let output = tools::command("python3").arg("-B").arg(tests).arg(class).output().expect("run Python");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_python_http_client_follows_rfc_9112() {
    assert_passes("PythonHttp");
}

#[test]
fn the_go_http_client_follows_rfc_9112() {
    if tools::has(SUBJECT, "go") {
        assert_passes("GoHttp");
    }
}

#[test]
fn the_resp_client_follows_resp2() {
    assert_passes("Resp");
}

#[test]
fn a_description_reports_only_certain_failures_as_definite() {
    if has_tomllib() {
        assert_passes("Described");
    }
}

/// Runs `idle_store.py` in virtual time, with `description` as its TOML file.
fn idle_store(description: &str, options: &str) -> Option<Run> {
    if !has_tomllib() || !can_trace() {
        return None;
    }
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let file = folder.path().join("store.toml");
    std::fs::write(&file, description).expect("write the file");
    let command = format!("STORE='{SOURCES}/idle_store.py' exec '{SYSTEMS}/described.py' '{}'", file.display());
    let options = format!("-w lin-kv --node-count 1 --experiments 0 {options}");
    Some(run(&script(folder.path(), &command), 1, &options, &[]))
}

#[test]
fn a_server_that_closes_idle_connections_causes_no_errors() {
    let Some(run) = idle_store(include_str!("../../programs/idle_store.toml"), "--rate 0.5 --time-limit 30") else {
        return;
    };
    assert!(run.log.contains("Request timed out"), "the server must close a connection: {}", run.log);
    assert!(run.history.contains(":ok") && !run.history.contains(":info"), "{}", run.stdout);
}

#[test]
fn a_health_reply_that_does_not_match_is_shown() {
    // A reply that matches `fail` must be shown too.
    let description =
        include_str!("../../programs/idle_store.toml").replace("\"^200 ready$\"", "\"^299\", fail = \"^200\"");
    let Some(run) = idle_store(&description, "--init-timeout 5") else { return };
    assert!(run.status == 255 && run.reports("healthy.ok does not match the reply: 200 ready"), "{}", run.stdout);
}
