//! The generator of docs/reference/commands.md.

use clap::{Arg, Command, CommandFactory};

use super::Cli;

/// The number of commands from which on the page describes a flag once, and not with each of them.
const SHARED_MIN: usize = 4;

/// A command without further ones below it.
struct Leaf {
    /// Its words, such as `store drain`.
    path: String,
    /// Its words and the names of its arguments.
    usage: String,
    about: String,
    /// A line for each argument.
    arguments: Vec<String>,
    /// A line for each flag.
    flags: Vec<String>,
}

#[test]
fn the_documentation_has_every_command_and_flag() {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    let nouns: Vec<_> = root.get_subcommands().map(|noun| (noun.get_name(), leaves("", noun))).collect();
    let takers = |flag: &String| -> Vec<&str> {
        let all = nouns.iter().flat_map(|(_, leaves)| leaves);
        all.filter(|leaf| leaf.flags.contains(flag)).map(|leaf| leaf.path.as_str()).collect()
    };

    let mut lines = Vec::new();
    let mut shared: Vec<(Vec<&str>, Vec<&String>)> = Vec::new();
    for (noun, leaves) in &nouns {
        lines.push(format!("\n## {noun}\n"));
        for leaf in leaves {
            lines.push(format!("- **`sheaf {}`**: {}", leaf.usage, leaf.about));
            lines.extend(leaf.arguments.iter().map(|argument| format!("  - {argument}")));
            for flag in &leaf.flags {
                let paths = takers(flag);
                if paths.len() < SHARED_MIN {
                    lines.push(format!("  - {flag}"));
                } else if paths[0] == leaf.path {
                    match shared.iter_mut().find(|(known, _)| *known == paths) {
                        Some((_, flags)) => flags.push(flag),
                        None => shared.push((paths, vec![flag])),
                    }
                }
            }
        }
    }

    lines.push("\n## Shared flags".to_owned());
    for (paths, flags) in shared {
        let names: Vec<_> = nouns.iter().flat_map(|(noun, leaves)| names(noun, leaves, &paths)).collect();
        lines.push(format!("\nOf {}:\n", names.join(", ")));
        lines.extend(flags.iter().map(|flag| format!("- {flag}")));
    }
    script::assert_generated("commands.md", &lines.join("\n"));
}

fn leaves(above: &str, command: &Command) -> Vec<Leaf> {
    let path = format!("{above}{}", command.get_name());
    if command.has_subcommands() {
        return command.get_subcommands().flat_map(|below| leaves(&format!("{path} "), below)).collect();
    }
    let is_shown = |flag: &&Arg| !flag.is_positional() && !flag.is_hide_set() && flag.get_id() != "help";
    vec![Leaf {
        usage: command.get_positionals().fold(path.clone(), |usage, it| format!("{usage} {it}")),
        path,
        about: sentence(&command.get_about().expect("every command has a help")),
        arguments: command.get_positionals().map(describe).collect(),
        flags: command.get_arguments().filter(is_shown).map(describe).collect(),
    }]
}

fn describe(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let help = sentence(&argument.get_help().expect("every argument has a help"));
    let mut parts = vec![format!("{short}`{argument}`: {help}")];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<_> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        let are_shown = !values.is_empty() && !argument.is_hide_possible_values_set();
        parts.extend(are_shown.then(|| format!("Values: {}.", values.join(", "))));
        let defaults = argument.get_default_values().iter();
        parts.extend(defaults.map(|default| format!("Default: `{}`.", default.display())));
    }
    parts.extend(argument.get_env().map(|variable| format!("Variable: `{}`.", variable.display())));
    parts.join(" ")
}

/// Returns a help text with the full stop that clap has removed.
fn sentence(help: &impl ToString) -> String {
    format!("{}.", help.to_string().trim_end_matches('.'))
}

/// Returns the commands of a noun that are among `paths`, or the noun alone if all of them are.
fn names(noun: &str, leaves: &[Leaf], paths: &[&str]) -> Vec<String> {
    let among = leaves.iter().filter(|leaf| paths.contains(&leaf.path.as_str()));
    let names: Vec<_> = among.map(|leaf| format!("`{}`", leaf.path)).collect();
    if names.len() == leaves.len() { vec![format!("`{noun}`")] } else { names }
}
