//! The two help texts of every command, and their styles, which match Cargo's colors.
//!
//! `--help` shows every option, in groups. `-h` fits on a screen, and shows only the options that have a brief text: a
//! row's `brief` in the table of options, or the first paragraph of a field's comment that has two. A command's
//! `after_help` ends `-h`, and its `after_long_help` ends `--help`.

use clap::builder::styling::{AnsiColor, Style, Styles};
use clap::builder::{Resettable, StyledStr};
use clap::{Arg, ArgAction, Command};
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::groups::OUTPUT;

/// The maximum width of `--help` in columns. On a narrower terminal, the help wraps at the terminal's width.
const FULL_WIDTH: usize = 100;
/// The maximum width of `-h` in columns.
const BRIEF_WIDTH: usize = 80;

const HEADING: Style = AnsiColor::BrightGreen.on_default().bold();
const LITERAL: Style = AnsiColor::BrightCyan.on_default().bold();

/// Cargo's colors.
const STYLES: Styles = Styles::styled()
    .header(HEADING)
    .usage(HEADING)
    .literal(LITERAL)
    .placeholder(AnsiColor::Cyan.on_default())
    .error(AnsiColor::BrightRed.on_default().bold())
    .valid(LITERAL)
    .invalid(AnsiColor::Yellow.on_default().bold());

/// The paragraph of `--help` that explains the values of options.
pub(in crate::cli) const DURATIONS: &str = "A duration can have a unit: us, ms, s, m or h, as in 500ms or 1.5m. \
    Without one, <S> counts seconds and <MS> milliseconds; <TIME> needs a unit. --SWITCH=false turns off a switch, \
    such as one that --config turns on.";

/// Returns the command whose help is the text of `--help`.
pub(in crate::cli) fn full(command: Command) -> Command {
    // With any long help, clap would put each option's text on lines of its own, which doubles the length.
    let without_brief = |argument: Arg| match argument.get_long_help().map(ToString::to_string) {
        Some(text) => argument.help(text.rsplit("\n\n").next().unwrap_or_default().to_owned()).long_help(None),
        None => argument,
    };
    let after = command.get_after_long_help().or(command.get_after_help()).cloned();
    let heading = command.get_arguments().filter_map(Arg::get_help_heading).any(|it| it == OUTPUT).then_some(OUTPUT);
    let help = help_flag().help_heading(heading).help("Print help; -h prints a summary");
    let command = command.mut_args(without_brief).disable_help_flag(true).arg(help).mut_subcommands(full);
    command.after_help(Resettable::from(after)).after_long_help(None).styles(STYLES).max_term_width(FULL_WIDTH)
}

/// Returns the command whose help is the text of `-h`. `name` is the command as the user types it.
pub(super) fn brief(command: Command, name: &str) -> Command {
    let has_briefs = command.get_arguments().any(|argument| argument.get_long_help().is_some());
    let shorten = |argument: Arg| {
        let is_hidden = argument.is_hide_set() || has_briefs && argument.get_long_help().is_none();
        argument.hide(is_hidden).long_help(None).help_heading(None).visible_alias(None)
    };
    // The arguments of the nodes have no brief text, so the usage line is the only place that shows them.
    let has_node_arguments = has_briefs && command.get_positionals().any(|argument| argument.get_id() == "arguments");
    let command =
        if has_node_arguments { command.override_usage(format!("{name} [OPTIONS] [-- ARGUMENTS]")) } else { command };
    let pointer = format!("Run `{name} --help` to see everything.");
    let after = command.get_after_help().map_or(pointer.clone(), |after| format!("{}\n{pointer}", after.ansi()));
    let command = command.mut_args(shorten).next_help_heading(None).disable_help_flag(true).arg(help_flag().hide(true));
    let command = command.mut_subcommands(|subcommand| {
        let name = format!("{name} {}", subcommand.get_name());
        let is_hidden = subcommand.is_hide_set() || has_briefs;
        brief(subcommand.hide(is_hidden), &name)
    });
    command.after_help(after).after_long_help(None).styles(STYLES).max_term_width(BRIEF_WIDTH)
}

fn help_flag() -> Arg {
    Arg::new("help").short('h').long("help").action(ArgAction::Help)
}

/// Formats the heading of a section that follows the options.
pub(in crate::cli) fn heading(text: &str) -> String {
    format!("{HEADING}{text}:{HEADING:#}")
}

/// Returns the end of `--help`: the list of workloads, one per line, followed by `after`.
pub(in crate::cli) fn workloads(after: &str) -> StyledStr {
    let line = |kind: WorkloadKind| {
        let (name, about) = (kind.name(), kind.descriptor().about);
        format!("\n  {LITERAL}{name}{LITERAL:#}{:1$}{about}", "", 17 - name.len())
    };
    let list: String = WorkloadKind::all().map(line).collect();
    format!("{}{list}\n\n{after}", heading("Workloads")).trim_end().to_owned().into()
}

/// Returns the end of `-h`: the names of Maelstrom's workloads.
pub(in crate::cli) fn workload_names() -> StyledStr {
    format!("{} {}", heading("Workloads"), WorkloadKind::MAELSTROM.map(WorkloadKind::name).join(", ")).into()
}
