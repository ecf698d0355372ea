//! Runs `gloomers` in-process for unit tests, and checks the commands in the documentation.

mod correct_solutions;
mod false_alarms;
mod float_ids;
mod interruptions;
mod key_order;
mod lies;
mod lying_nodes;
mod requirements;
mod tapped_nodes;
mod wrong_solutions;

use gossip_gloomers_simulator::cluster::can_trace;

use super::*;

/// Returns whether this system can run programs in virtual time. If not, reports that their options are not tested.
pub(crate) fn has_tracer() -> bool {
    can_trace().inspect_err(|_| test_support::skip::skip("the options of programs in virtual time", "ptrace")).is_ok()
}

/// Runs `gloomers` with the arguments in `line`, storing runs in `store`. Returns the exit status and the output.
pub(crate) fn gloomers(line: &str, store: &Path) -> (u8, String) {
    let mut out = Vec::new();
    let mut output = Output { writer: &mut out, screen: Screen::Redirected, store };
    let words: Vec<_> = line.split_whitespace().map(Into::into).collect();
    let status = match command(&words) {
        Ok(Subcommands::Reporting(command)) => run(command, &mut output),
        Ok(Subcommands::Node(_) | Subcommands::RunServer(_)) => {
            panic!("`gloomers node` must be tested as a separate process")
        }
        Err(rejection) => reject(&rejection, &mut output),
    };
    (status.expect("writing to memory cannot fail"), String::from_utf8_lossy_owned(out))
}

/// Returns the arguments of each `gloomers` command in the code blocks of a Markdown document.
fn commands(markdown: &str) -> Vec<Vec<&str>> {
    // Every other piece between two fences is a code block, whose first line names its language.
    let blocks = markdown.split("\n```").skip(1).step_by(2).filter(|block| !block.starts_with("text"));
    let lines = blocks.flat_map(|block| block.lines().skip(1)).map(|line| line.trim_start_matches("$ "));
    lines.filter_map(|line| line.strip_prefix("gloomers ")).map(shell_words).collect()
}

/// Splits a command at whitespace outside single quotes. Stops at the first shell operator or comment, or where a page
/// abridges a printed command.
fn shell_words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        let is_quoted = index % 2 == 1;
        if is_quoted {
            words.push(part);
        } else {
            words.extend(part.split_whitespace());
        }
    }
    words.into_iter().take_while(|word| !matches!(*word, "#" | "|" | ">") && !word.starts_with("[...]")).collect()
}

#[test]
fn every_command_in_the_documentation_is_accepted() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let docs = std::fs::read_dir(root.join("docs")).expect("the docs folder").map(|file| file.expect("a file").path());
    let mut count = 0;
    for doc in docs.chain([root.join("README.md")]).filter(|path| path.extension().is_some_and(|kind| kind == "md")) {
        for words in commands(&std::fs::read_to_string(&doc).expect("the document is readable").replace("\\\n", " ")) {
            // The commands are run at the root of the repository.
            let locate = |word: &&str| if word.ends_with(".test.toml") { root.join(word).into() } else { word.into() };
            let parsed = parse(words.iter().map(locate)).and_then(|(Gloomers { command }, _)| match command {
                // Commands with --scenario are only parsed, because their files are not in the working directory.
                Subcommands::Reporting(ReportingCommand::Test(arguments)) if !words.contains(&"--scenario") => {
                    options::read(&arguments).map(drop)
                }
                Subcommands::Reporting(_) | Subcommands::Node(_) | Subcommands::RunServer(_) => Ok(()),
            });
            let without_tracer = can_trace().map_err(Rejection::error);
            if let Err(why) = &parsed
                && parsed != without_tracer
            {
                panic!("{}: gloomers {}: {why}", doc.display(), words.join(" "));
            }
            count += 1;
        }
    }
    assert!(count > 40, "{count} commands");
}
