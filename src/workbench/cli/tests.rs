//! The command within a unit test.

use super::*;

/// Runs `gloomers` with these arguments and this folder for runs; returns its exit status and output.
pub(crate) fn gloomers(line: &str, store: &Path) -> (u8, String) {
    let mut page = Vec::new();
    let mut output = Output { page: &mut page, screen: Screen::File, store };
    let words: Vec<_> = line.split_whitespace().map(Into::into).collect();
    let status = match command(&words) {
        Ok(Command::Reporting(command)) => run(command, &mut output),
        Ok(Command::Node(_)) => panic!("a node is tested as a process"),
        Err(rejection) => reject(&rejection, &mut output),
    };
    (status.expect("memory can be written"), String::from_utf8_lossy(&page).into_owned())
}

/// The words after `gloomers` in the commands of a page: blocks of code have each on a line of its own.
fn commands(page: &str) -> Vec<Vec<&str>> {
    let blocks = page.split("\n```").skip(1).step_by(2).filter(|block| !block.starts_with("text"));
    let lines = blocks.flat_map(|block| block.lines().skip(1)).map(|line| line.trim_start_matches("$ "));
    let words = lines.filter_map(|line| line.strip_prefix("gloomers ")).map(|line| {
        // What follows is for the shell.
        line.split_whitespace().take_while(|word| !matches!(*word, "#" | "|" | ">" | "\\")).collect()
    });
    words.collect()
}

#[test]
fn every_command_in_the_documentation_is_accepted() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let docs = std::fs::read_dir(root.join("docs")).expect("a folder").map(|file| file.expect("a file").path());
    let mut count = 0;
    for page in docs.chain([root.join("README.md")]).filter(|path| path.extension().is_some_and(|kind| kind == "md")) {
        for words in commands(&std::fs::read_to_string(&page).expect("a page")) {
            let parsed = parse(words.iter().map(Into::into)).and_then(|Gloomers { command }| match command {
                // Its file is beside the page's programs.
                Command::Reporting(Reporting::Test(arguments)) if !words.contains(&"--scenario") => {
                    options::read(&arguments).map(drop)
                }
                Command::Reporting(_) | Command::Node(_) => Ok(()),
            });
            if let Err(why) = parsed {
                panic!("{}: gloomers {}: {why}", page.display(), words.join(" "));
            }
            count += 1;
        }
    }
    assert!(count > 40, "{count} commands");
}
