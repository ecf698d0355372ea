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
/// The width of the column of names in the list of workloads.
const WORKLOAD_NAME_WIDTH: usize = 17;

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

/// Configures `command` and its subcommands to print the full help, as `--help` does.
///
/// The long texts are moved into clap's short help. clap's long layout would put each option's text on separate lines,
/// which doubles the length of the help.
pub(in crate::cli) fn full(command: Command) -> Command {
    let ending = command.get_after_long_help().or(command.get_after_help()).cloned();
    let has_output_group = command.get_arguments().any(|argument| argument.get_help_heading() == Some(OUTPUT));
    let help_heading = if has_output_group { Some(OUTPUT) } else { None };
    let help = help_flag().help_heading(help_heading).help("Print help; -h prints a summary");

    command
        .mut_args(without_brief)
        .disable_help_flag(true)
        .arg(help)
        .mut_subcommands(full)
        .after_help(Resettable::from(ending))
        .after_long_help(None)
        .styles(STYLES)
        .max_term_width(FULL_WIDTH)
}

/// Returns whether an argument has a brief text for `-h`. Only such an argument has a long help as well.
fn has_brief(argument: &Arg) -> bool {
    argument.get_long_help().is_some()
}

/// Makes an argument's full text, which is the last paragraph of its long help, its only help. With any long help, clap
/// would put each option's text on lines of its own, which doubles the length.
fn without_brief(argument: Arg) -> Arg {
    let Some(long_help) = argument.get_long_help().map(ToString::to_string) else { return argument };
    let full_text = long_help.rsplit("\n\n").next().unwrap_or_default();
    argument.help(full_text.to_owned()).long_help(None)
}

/// Returns the command whose help is the text of `-h`. `name` is the command as the user types it.
///
/// If any argument has a brief text, the other arguments and the subcommands are hidden.
pub(super) fn brief(mut command: Command, name: &str) -> Command {
    let shows_only_briefs = command.get_arguments().any(has_brief);
    let has_node_arguments = command.get_positionals().any(|argument| argument.get_id() == "arguments");
    if shows_only_briefs && has_node_arguments {
        // The arguments of the nodes have no brief text, so the usage line is the only place that shows them.
        command = command.override_usage(format!("{name} [OPTIONS] [-- ARGUMENTS]"));
    }

    let ending = brief_ending(&command, name);
    command
        .mut_args(|argument| brief_argument(argument, shows_only_briefs))
        .next_help_heading(None)
        .disable_help_flag(true)
        .arg(help_flag().hide(true))
        .mut_subcommands(|subcommand| brief_subcommand(subcommand, name, shows_only_briefs))
        .after_help(ending)
        .after_long_help(None)
        .styles(STYLES)
        .max_term_width(BRIEF_WIDTH)
}

/// Prepares an argument for `-h`, in which the arguments form one list, without headings, long texts or aliases.
fn brief_argument(argument: Arg, shows_only_briefs: bool) -> Arg {
    let is_left_out = shows_only_briefs && !has_brief(&argument);
    let is_hidden = argument.is_hide_set() || is_left_out;
    argument.hide(is_hidden).long_help(None).help_heading(None).visible_alias(None)
}

/// Prepares a subcommand for its own `-h`, and hides it from that of a parent that `shows_only_briefs`.
fn brief_subcommand(subcommand: Command, parent_name: &str, shows_only_briefs: bool) -> Command {
    let full_name = format!("{parent_name} {}", subcommand.get_name());
    let is_hidden = subcommand.is_hide_set() || shows_only_briefs;
    brief(subcommand.hide(is_hidden), &full_name)
}

/// Returns the last lines of `-h`, which refer to `--help`.
fn brief_ending(command: &Command, name: &str) -> String {
    let see_more = format!("Run `{name} --help` to see everything.");
    match command.get_after_help() {
        Some(after_help) => format!("{}\n{see_more}", after_help.ansi()),
        None => see_more,
    }
}

fn help_flag() -> Arg {
    Arg::new("help").short('h').long("help").action(ArgAction::Help)
}

/// Formats the heading of a section that follows the options.
pub(in crate::cli) fn heading(text: &str) -> String {
    format!("{HEADING}{text}:{HEADING:#}")
}

/// Returns the end of `--help`: the list of workloads, one per line, followed by `after` without trailing whitespace.
pub(in crate::cli) fn workloads(after: &str) -> StyledStr {
    let mut lines = vec![heading("Workloads")];
    lines.extend(WorkloadKind::all().map(workload_line));
    let list = lines.join("\n");
    let text = format!("{list}\n\n{after}");
    text.trim_end().to_owned().into()
}

/// Formats a workload's name and description as two columns. Only the name is styled, and not its padding.
fn workload_line(kind: WorkloadKind) -> String {
    let name = kind.name();
    let padding = " ".repeat(WORKLOAD_NAME_WIDTH.saturating_sub(name.len()));
    format!("  {LITERAL}{name}{LITERAL:#}{padding}{}", kind.descriptor().about)
}

/// Returns the end of `-h`: the names of Maelstrom's workloads.
pub(in crate::cli) fn workload_names() -> StyledStr {
    format!("{} {}", heading("Workloads"), WorkloadKind::MAELSTROM.map(WorkloadKind::name).join(", ")).into()
}
