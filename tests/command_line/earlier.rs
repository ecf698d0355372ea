//! The command lines of earlier releases.

use std::path::Path;
use std::process::Command;

#[test]
fn every_command_line_of_a_release_ends_with_the_status_that_it_had() {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in [("nodes.txt", "a\nb\n"), ("kill.toml", "[[step]]\nat = '1s'\ndo = 'kill n1'\n")] {
        std::fs::write(folder.path().join(name), text).expect("written");
    }
    for line in include_str!("../earlier/command_lines.txt").lines().filter(|line| !line.starts_with('#')) {
        let (status, words) = line.split_once(' ').expect("a status and a command");
        let output = Command::new("/bin/sh")
            .args(["-c", &format!("exec \"$BINS\"/gloomers {words}")])
            .env("BINS", Path::new(env!("CARGO_BIN_EXE_gloomers")).parent().expect("a folder"))
            .env("SHORT", "test --virtual-time --time-limit 5 --seed 5")
            .current_dir(folder.path())
            .output()
            .expect("a shell");
        assert_eq!(output.status.code(), status.parse().ok(), "gloomers {words}: {output:?}");
    }
}
