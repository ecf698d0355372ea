//! Tests `gloomers challenges` with user-supplied programs.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use test_support::binary::shell;
use test_support::executables;
use test_support::patience::poll_until;
use test_support::run::{Folder, Outcome};

use super::{mentions, program};

/// Runs `gloomers challenges` with these options.
fn challenges(folder: &Folder, options: &[&str]) -> Outcome {
    Outcome::of(folder.command().arg("challenges").args(options))
}

/// Returns the cells of the table row for the challenge `name`.
fn row<'a>(table: &'a str, name: &str) -> Vec<&'a str> {
    let row = table.lines().find(|line| line.starts_with(&format!("{name} "))).unwrap_or_else(|| panic!("{table}"));
    row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
}

#[test]
fn programs_in_a_folder_are_matched_to_challenges_by_name() {
    let Some((folder, source)) = program("node_asyncio.py") else { return };
    std::fs::create_dir(folder.path().join("bin")).expect("create the folder");
    executables::copy(&source, &folder.path().join("bin/maelstrom-echo-1.py"));
    std::fs::write(folder.path().join("bin/broadcast-2"), "").expect("write the file");
    let Outcome { status, stdout: table, .. } = challenges(&folder, &["--bin-dir", "bin"]);
    assert_eq!(status, 0, "{table}");
    assert_eq!(row(&table, "1"), ["1", "met", "every request succeeds", "52 of 52 ok"]);
    assert_eq!(row(&table, "3a")[1], "-");
    assert!(table.contains("\n1 of 19 met, 18 without a program\n"), "{table}");
    assert!(table.contains("\nUnused files in bin: broadcast-2 (challenge 2 is unique-ids).\n"), "{table}");
    assert!(folder.path().join("store/echo/latest/results.edn").exists(), "the run's files were not stored");
}

#[test]
fn a_manifest_passes_arguments_and_one_crash_does_not_stop_other_challenges() {
    let Some((folder, source)) = program("node_asyncio.py") else { return };
    std::fs::copy(source, folder.path().join("node.py")).expect("copy the program");
    std::fs::write(folder.path().join("mine"), "1 = python3 node.py\nunique-ids = sh -c 'exit 3'\n")
        .expect("write the file");
    let Outcome { status, stdout: table, .. } = challenges(&folder, &["--manifest", "mine"]);
    assert_eq!(status, 255, "{table}");
    assert_eq!((row(&table, "1")[1], row(&table, "2")[1]), ("met", "not run"), "{table}");
    assert!(mentions(&table, "(exit status: 3) before replying to init"), "{table}");
    let Outcome { status, stdout: error, .. } = challenges(&folder, &["--bin-dir", "."]);
    assert!(status == 254 && mentions(&error, "has no program for any challenge"), "{error}");
}

#[test]
fn a_program_with_several_threads_must_also_pass_with_preemption() {
    let Some((folder, source)) = program("node_asyncio.py") else { return };
    // The program crashes if it sees several CPUs. With an argument, it has a second thread.
    let start = "import os, runpy, sys, threading\n\
                 if sys.argv[1:]: threading.Thread(target=threading.Event().wait, daemon=True).start()\n\
                 if len(os.sched_getaffinity(0)) > 1: sys.exit(3)\n\
                 runpy.run_path(os.path.join(os.path.dirname(__file__), 'node.py'), run_name='__main__')\n";
    std::fs::copy(source, folder.path().join("node.py")).expect("copy the program");
    std::fs::write(folder.path().join("start.py"), start).expect("write the file");
    let run = |argument: &str, options: &[&str]| {
        std::fs::write(folder.path().join("mine"), format!("1 = python3 start.py {argument}")).expect("write the file");
        challenges(&folder, &[&["--manifest", "mine", "--only", "1"], options].concat())
    };
    for (options, shown) in [(&[][..], "--processors 2"), (&["--processors", "3"], "--processors 3")] {
        let Outcome { status, stdout: table, .. } = run("threads", options);
        assert!(status == 1 && row(&table, "1")[1] == "missed" && mentions(&table, "fails when preempted"), "{table}");
        assert!(table.lines().any(|line| line.starts_with("  gloomers test") && line.contains(shown)), "{table}");
    }
    assert_eq!([run("threads", &["--processors", "1"]).status, run("", &[]).status], [0, 0]);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_examples_meet_the_challenges_that_depend_on_timing() {
    let Some((folder, example)) = program("../../examples/challenges/ids.py") else { return };
    let manifest = example.with_file_name("challenges.txt");
    let options = ["--manifest", manifest.to_str().expect("valid UTF-8"), "--only", "3d,3e,5a,5b"];
    let Outcome { status, stdout: table, .. } = challenges(&folder, &options);
    assert!(status == 0 && table.contains("\n4 of 4 met"), "{table}");
}

/// Runs challenge 1 on an echo node that executes a Python `statement` before it sends the reply `body`.
fn first_challenge_with(statement: &str) -> Option<Outcome> {
    let (folder, _) = program("node_asyncio.py")?;
    let node = format!(
        "import json, sys, time\n\
         for request in map(json.loads, sys.stdin): \
         body = request['body']; body.update(type=body['type'] + '_ok', in_reply_to=body.pop('msg_id')); \
         {statement}; print(json.dumps(dict(src=request['dest'], dest=request['src'], body=body)), flush=True)\n"
    );
    std::fs::write(folder.path().join("node.py"), node).expect("write the program");
    std::fs::write(folder.path().join("mine"), "1 = python3 node.py\n").expect("write the manifest");
    Some(challenges(&folder, &["--manifest", "mine"]))
}

#[test]
fn a_slow_program_meets_a_challenge_that_has_no_limits() {
    let Some(Outcome { status, stdout: table, .. }) = first_challenge_with("time.sleep(2)") else { return };
    assert_eq!((status, row(&table, "1")[1]), (0, "met"), "{table}");
}

#[test]
fn an_invalid_challenge_names_its_finding() {
    let Some(Outcome { status, stdout: table, .. }) = first_challenge_with("body.update(echo='wrong')") else { return };
    let (_, finding) = table.split_once("\n1 invalid: ").expect(&table);
    assert!(status == 1 && finding.contains("wrong"), "{table}");
}

#[test]
fn a_challenge_that_is_invalid_only_with_preemption_names_its_finding() {
    let statement = "import os, threading; threading.Thread().start(); \
                     body.update({'echo': 'wrong'} if len(os.sched_getaffinity(0)) > 1 else {})";
    let Some(Outcome { status, stdout: table, .. }) = first_challenge_with(statement) else { return };
    let (_, finding) = table.split_once("\n1 missed: with --processors 2, ").expect(&table);
    assert!(status == 1 && finding.contains("wrong"), "{table}");
}

#[test]
fn after_a_signal_the_files_have_the_finished_grades_and_the_other_runs_as_skipped() {
    // Without a grace period, the supervisor ends the process in the middle of its run.
    for (signal, grace) in [(Signal::INT, "100"), (Signal::TERM, "0")] {
        let Some((folder, source)) = program("node_asyncio.py") else { return };
        for student in ["ada", "ben", "cyd"] {
            std::fs::create_dir(folder.join(student)).expect("create the folder");
        }
        executables::copy(&source, &folder.join("ada/1.py"));
        executables::script(&folder.join("ben/1"), "while :; do :; done");
        executables::copy(&source, &folder.join("cyd/1.py"));
        // A link to a file counts as that file.
        std::os::unix::fs::symlink("linked.xml", folder.join("all.xml")).expect("create the link");

        let options = "--bin-dir ada ben cyd --only 1 --junit all.xml --json-file all.json --markdown-file all.md";
        let mut command = folder.command();
        command.arg("challenges").args(options.split(' ')).env("GLOOMERS_GRACE_PERIOD", grace);
        let gloomers = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
        let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap_or_default();
        // The XML file is written last. Without a grace period, the process may end between two files.
        poll_until("the first grade", || (read("all.xml").matches("<skipped").count() == 2).then_some(()));
        kill_process(Pid::from_child(&gloomers), signal).expect("the command is running");
        assert_eq!(Outcome::wait_for(gloomers).status, 130);

        let grade = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["result"].take();
        assert_eq!(read("all.json").lines().map(grade).collect::<Vec<_>>(), ["met", "skipped", "skipped"]);
        let (junit, markdown) = (read("all.xml"), read("all.md"));
        assert!(junit.matches("<skipped").count() == 2 && junit.matches("<testcase").count() == 3, "{junit}");
        assert_eq!(markdown.matches("| ada | met | 1 of 1 |").count(), 1, "{markdown}");
        assert!(markdown.contains("| cyd | skipped | 0 of 0 |"), "{markdown}");
    }
}

/// An echo node on the tutorial's library.
const ECHO: &str = r#"#!/usr/bin/env -S python3 -SB
from node import Node
node = Node()
node.on("echo")(lambda request, body: node.reply(request, {"type": "echo_ok", "echo": body["echo"]}))
node.run()
"#;

#[test]
fn each_submission_with_a_problem_has_one_entry_whose_reason_is_in_every_format() {
    let Some((folder, library)) = program("../../examples/challenges/node.py") else { return };
    let problems = [
        ("imports", "1.py", ECHO.replace("from node", "from absent"), "ModuleNotFoundError"),
        ("crashes", "1.py", ECHO.replace(r#"["echo"]"#, r#"["text"]"#), "KeyError: 'text'"),
        ("shouts", "1.py", ECHO.replace(r#"["echo"]"#, r#"["echo"].upper()"#), "was echoed as"),
        ("misnames", "main.py", ECHO.to_owned(), "Unused files in misnames: main.py."),
    ];
    let submit = |student: &str, file: &str, source: &str| {
        std::fs::create_dir(folder.join(student)).expect("create the folder");
        executables::copy(&library, &folder.join(student).join("node.py"));
        std::fs::write(folder.join("source"), source).expect("write the file");
        executables::copy(&folder.join("source"), &folder.join(student).join(file));
    };
    submit("correct", "1.py", ECHO);
    for (student, file, source, _) in &problems {
        submit(student, file, source);
    }

    // Nobody has a program for challenge 2, which is not a problem in itself.
    let class = "challenges --only 1,2 --bin-dir correct imports crashes shouts misnames --junit xml --json-file json";
    let Outcome { stdout, .. } = folder.run(class);
    let paragraphs: Vec<_> = stdout.split("\n\n").collect();
    let [_table, entries @ .., advice] = &paragraphs[..] else { panic!("{stdout}") };
    assert!(entries.len() == problems.len() && advice.starts_with("Name each program"), "{stdout}");
    assert_eq!(stdout.matches("correct").count(), 1, "{stdout}");

    let lines: Vec<Value> = folder.read("json").lines().map(|it| serde_json::from_str(it).expect("JSON")).collect();
    let junit = folder.read("xml").replace("&#39;", "'").replace("&quot;", "\"");
    for ((student, file, _, cause), entry) in problems.iter().zip(entries) {
        let line = lines.iter().find(|line| line["submission"] == *student).expect("a line for each student");
        let reason = line["reason"].as_str().expect("a reason");
        assert!(reason.contains(cause) && entry.starts_with(student) && mentions(entry, reason), "{line}\n{entry}");
        assert!(junit.contains(&format!("message=\"{reason}\"")), "{reason}\n{junit}");
        if *file == "1.py" {
            let run = line["folder"].as_str().expect("a folder");
            assert!(folder.join(run).is_dir() && entry.ends_with(run) && junit.contains(run), "{line}\n{entry}");
        }
    }
}

#[test]
fn a_reason_that_several_challenges_share_is_printed_once() {
    let Some((folder, _)) = program("node_asyncio.py") else { return };
    for student in ["ada", "ben"] {
        std::fs::create_dir(folder.join(student)).expect("create the folder");
    }
    std::fs::write(folder.join("ada/3.py"), ECHO).expect("write the file");
    let text = folder.run("challenges --only 3a,3b,3c --bin-dir ada ben").expect_status(255);
    assert!(text.contains("ada, challenges 3a, 3b and 3c: ") && text.matches("chmod").count() == 1, "{text}");
    assert!(text.contains("ben, challenges 3a, 3b and 3c: no program in ben\n"), "{text}");
}

#[test]
fn under_nohup_a_logout_costs_no_grade_and_the_nodes_do_not_notice_nohup() {
    let Some((folder, source)) = program("node_asyncio.py") else { return };
    // A shell cannot trap a signal that it has inherited as ignored.
    let node = format!("trap 'is_trapped=1' HUP; kill -HUP $$; [ $is_trapped ] && exec '{}'", source.display());
    executables::script(&folder.join("1"), &node);
    // The command blocks when it opens the pipe for its results, so it is still running when the signal arrives.
    let line = "mkfifo xml; exec nohup gloomers challenges --only 1 --bin-dir . --json-file json --junit xml";
    let gloomers = shell(&folder, line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    poll_until("the first version of the grades", || folder.join("json").exists().then_some(()));
    kill_process(Pid::from_child(&gloomers), Signal::HUP).expect("the command is running");

    // Opening a pipe for both directions never blocks.
    let _pipe = std::fs::File::options().read(true).write(true).open(folder.join("xml")).expect("open the pipe");
    let table = Outcome::wait_for(gloomers).expect_status(0);
    assert_eq!(row(&table, "1")[1], "met", "{table}");
}
