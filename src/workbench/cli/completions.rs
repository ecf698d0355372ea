//! `gloomers completions`: shell completion scripts for commands, options and values such as workloads and faults.

use std::io;

use clap::{Arg, Args, CommandFactory as _, ValueHint};
use clap_complete::Shell;
use gossip_gloomers_simulator::config::options;
use gossip_gloomers_simulator::nemesis::Fault;

use super::{Gloomers, Output};
use crate::exit_status::VALID;

/// Print a shell completion script
#[derive(Debug, Args)]
pub(super) struct CompletionsArguments {
    /// The shell to generate the script for
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

/// Prints the completion script for a shell.
pub(super) fn completions(arguments: &CompletionsArguments, output: &mut Output<'_>) -> io::Result<u8> {
    // Generate into memory, because clap_complete panics on a write error.
    let mut script = Vec::new();
    let mut program = Gloomers::command().mut_subcommands(|command| command.mut_args(with_values));
    clap_complete::generate(arguments.shell, &mut program, "gloomers", &mut script);
    let script = String::from_utf8_lossy(&script);
    output.writer.write_all(with_lists(arguments.shell, &script).as_bytes())?;
    Ok(VALID)
}

/// Adds the possible values to an argument. The real parser does not declare them, because it accepts any string and
/// validates it later with a better error message.
fn with_values(argument: Arg) -> Arg {
    if let Some(option) = options::named(argument.get_id().as_str()) {
        let choices = (option.choices)();
        if !choices.is_empty() {
            return argument.value_parser(choices);
        }
    }
    if !argument.get_action().takes_values() {
        return argument;
    }

    let placeholder = argument.get_value_names().unwrap_or_default().first();
    let hint = match placeholder.map(clap::builder::Str::as_str) {
        Some("FILE" | "FILES" | "PROGRAM" | "HISTORY" | "RUN" | "ARGUMENTS") => ValueHint::FilePath,
        Some("DIR") => ValueHint::DirPath,
        _ => ValueHint::Other,
    };
    argument.value_hint(hint)
}

/// Patches the script to complete each fault in a list such as `partition,ki`, which `clap_complete` does not support.
fn with_lists(shell: Shell, script: &str) -> String {
    let names = Fault::ALL.map(Fault::name).join(" ");
    match shell {
        Shell::Bash => {
            let word = r#""${cur}""#;
            let up_to_last_comma = r#""${cur%"${cur##*,}"}""#;
            let after_last_comma = r#""${cur##*,}""#;
            let generated = format!(r#"compgen -W "{names}" -- {word}"#);
            let patched = format!(r#"compgen -P {up_to_last_comma} -W "{names}" -- {after_last_comma}"#);
            script.replace(&generated, &patched)
        }
        Shell::Zsh => script.replace(&format!(":({names})"), &format!(":_values -s , fault {names}")),
        Shell::Fish => {
            // Each generated line has a name, a tab and an empty description.
            let lines = Fault::ALL.map(|fault| format!(r"{}\t''", fault.name())).join("\n");
            let generated = format!(r#"-a "{lines}""#);
            let patched = format!(r#"-a "(__fish_complete_list , 'string split \" \" \"{names}\"')""#);
            script.replace(&generated, &patched)
        }
        Shell::Elvish | Shell::PowerShell | _ => script.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;
    use crate::report::screen::Screen;

    #[test]
    fn every_shell_completes_every_command() {
        for shell in Shell::value_variants() {
            let mut text = Vec::new();
            let mut output = Output { writer: &mut text, screen: Screen::Redirected, store: "".as_ref() };
            completions(&CompletionsArguments { shell: *shell }, &mut output).expect("the write succeeds");
            let script = String::from_utf8(text).expect("valid text");
            for command in Gloomers::command().get_subcommands() {
                assert!(script.contains(command.get_name()), "{shell}: {}", command.get_name());
            }
            let list = match shell {
                Shell::Bash => "compgen -P",
                Shell::Zsh => "_values -s ,",
                Shell::Fish => "__fish_complete_list ,",
                // The PowerShell and Elvish scripts do not complete values.
                Shell::Elvish | Shell::PowerShell | _ => continue,
            };
            assert!(script.contains("txn-list-append") && script.contains(list), "{shell}: {script}");
        }
    }

    #[test]
    fn bash_completes_names_including_list_elements() {
        let mut script = Vec::new();
        let mut output = Output { writer: &mut script, screen: Screen::Redirected, store: "".as_ref() };
        completions(&CompletionsArguments { shell: Shell::Bash }, &mut output).expect("the write succeeds");
        for (line, expected) in [
            ("gloomers te", "test"),
            ("gloomers test -w txn-r", "txn-rw-register"),
            ("gloomers test --nemesis ki", "kill"),
            ("gloomers swarm --nemesis partition,pause,ki", "partition,pause,kill"),
        ] {
            let last = line.split(' ').count() - 1;
            let ask = format!(
                "{}\nCOMP_WORDS=({line}); COMP_CWORD={last}; _gloomers gloomers \"${{COMP_WORDS[{last}]}}\" \
                 \"${{COMP_WORDS[{last} - 1]}}\"; echo \"${{COMPREPLY[@]}}\"",
                String::from_utf8_lossy(&script)
            );
            let answer = std::process::Command::new("bash").args(["--norc", "-c", &ask]).output();
            let Ok(answer) = answer else { return test_support::skip::skip("completions for bash", "bash") };
            assert_eq!(String::from_utf8_lossy(&answer.stdout).trim(), expected, "{line}: {answer:?}");
        }
    }
}
