//! `gloomers man`: generates the manual pages that packages install.

use std::io;

use clap::{Args, CommandFactory as _};
use clap_mangen::Man;

use super::options::help;
use super::{Gloomers, Output};
use crate::exit_status::{BAD_ARGUMENTS, VALID};

/// Print a manual page in roff format
#[derive(Debug, Args)]
pub(super) struct ManArguments {
    /// A command, such as test or swarm merge
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
}

/// Prints a manual page. An unknown command is reported as an invalid argument.
pub(super) fn man(arguments: &ManArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut program = help::full(Gloomers::command());
    program.build();
    let mut described = &program;
    for name in &arguments.command {
        let Some(command) = described.find_subcommand(name) else {
            let parent = described.get_bin_name().unwrap_or("gloomers");
            output.print(format_args!("Unknown command: {name:?} (see `{parent} --help` for the list)"))?;
            return Ok(BAD_ARGUMENTS);
        };
        described = command;
    }

    let mut roff = Vec::new();
    Man::new(described.clone()).source(concat!("gloomers ", env!("CARGO_PKG_VERSION"))).render(&mut roff)?;
    output.writer.write_all(&roff)?;
    Ok(VALID)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::screen::Screen;

    fn manual_page(command: &[&str]) -> (u8, String) {
        let mut text = Vec::new();
        let mut output = Output { writer: &mut text, screen: Screen::Redirected, store: "".as_ref() };
        let status = man(&ManArguments { command: command.iter().map(ToString::to_string).collect() }, &mut output)
            .expect("the write succeeds");
        (status, String::from_utf8(text).expect("valid text"))
    }

    #[test]
    fn every_command_has_a_manual_page_with_its_options() {
        let (_, contents) = manual_page(&[]);
        for command in Gloomers::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            assert!(contents.contains(&format!("gloomers\\-{}(1)", name.replace('-', "\\-"))), "{name}: {contents}");
            let (status, text) = manual_page(&[name]);
            assert_eq!(status, VALID);
            let shown = command.get_opts().filter(|option| !option.is_hide_set());
            for option in shown.filter_map(|option| option.get_long()) {
                assert!(text.contains(&option.replace('-', "\\-")), "{name} --{option}");
            }
        }
        assert!(manual_page(&["swarm", "merge"]).1.contains("shards of a swarm"));
        for unknown in [&["tset"][..], &["test", "merge"]] {
            assert_eq!(manual_page(unknown).0, BAD_ARGUMENTS);
        }
    }
}
