//! Checks that the reference of the commands is up to date: the index `docs/reference/commands.md`,
//! and a page for each command. With `UPDATE_EXPECT=1`, the test generates them from the
//! definitions of the commands.

use super::COMMAND_GROUPS;
use clap::{Arg, Command};
use expect_test::expect_file;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

const INTRODUCTION: &str = "\
# Commands

Each command has a page with its options, and `skep COMMAND --help` prints the same text.
`<NAME>` stands for a required value, `[NAME]` for an optional one, and `...` for several.
[From Docker Swarm](../start/from-docker-swarm.md) lists the differences from `docker service` and
`docker stack`.
";

#[test]
fn the_reference_is_up_to_date() {
    let mut skep = crate::commands::command();
    skep.build();

    let mut index = INTRODUCTION.to_owned();
    let mut pages = BTreeMap::new();
    for (heading, names) in COMMAND_GROUPS {
        index += &format!("\n## {heading}\n\n");
        for name in names {
            let command = skep.find_subcommand(name).expect("a command of skep");
            index += &list_item(command, "commands/", "");
            add_pages(command, &mut pages);
        }
    }
    index += &format!("\n## Options of all commands\n{}", tables(&skep));

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/commands");
    expect_file![folder.with_extension("md")].assert_eq(&index);
    for (name, text) in &pages {
        expect_file![folder.join(name)].assert_eq(text);
    }

    for entry in fs::read_dir(&folder).expect("the folder exists") {
        let name = entry.expect("the folder can be read").file_name();
        let name = name.to_string_lossy();
        assert!(
            pages.contains_key(&*name),
            "there is no such command: delete docs/reference/commands/{name}"
        );
    }
}

/// Returns a text such as `skep stack deploy`.
fn title(command: &Command) -> &str {
    command.get_bin_name().expect("the command is built")
}

fn file_name(command: &Command) -> String {
    let words = title(command).trim_start_matches("skep ");
    format!("{}.md", words.replace(' ', "-"))
}

fn about(command: &Command) -> String {
    command.get_about().expect("it is described").to_string()
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|it| !it.is_hide_set() && it.get_name() != "help")
}

/// Returns a link to the command's page in `folder`, and below it those of its subcommands.
fn list_item(command: &Command, folder: &str, indent: &str) -> String {
    let link = format!("[`{}`]({folder}{})", title(command), file_name(command));

    let mut text = format!("{indent}- {link}: {}\n", about(command));
    for subcommand in subcommands(command) {
        text += &list_item(subcommand, folder, &format!("{indent}  "));
    }
    text
}

fn add_pages(command: &Command, pages: &mut BTreeMap<String, String>) {
    pages.insert(file_name(command), page(command));
    for subcommand in subcommands(command) {
        add_pages(subcommand, pages);
    }
}

fn page(command: &Command) -> String {
    let about = about(command);
    let long = command
        .get_long_about()
        .map(ToString::to_string)
        .unwrap_or_default();
    let details = long.strip_prefix(&about).unwrap_or_default();
    let mut text = format!("# {}\n\n{about}.{details}\n", title(command));

    let usage = command.clone().render_usage().to_string();
    text += &format!("\n```text\n{}\n```\n", usage.trim_start_matches("Usage: "));
    if let Some(after_help) = command.get_after_help() {
        text += &examples(&after_help.to_string());
    }
    text += &tables(command);

    if command.has_subcommands() {
        text.push('\n');
        text.extend(subcommands(command).map(|it| list_item(it, "", "")));
    }
    text + "\n[All commands](../commands.md)\n"
}

/// Returns a table for each heading of `--help`.
fn tables(command: &Command) -> String {
    let mut tables: Vec<(&str, String)> = Vec::new();
    let is_listed =
        |it: &&Arg| !it.is_hide_set() && !["help", "version"].contains(&it.get_id().as_str());
    for argument in command.get_arguments().filter(is_listed) {
        let default = if argument.is_positional() {
            "Arguments"
        } else {
            "Options"
        };
        let heading = argument.get_help_heading().unwrap_or(default);
        let row = row(argument);
        match tables.iter_mut().find(|(it, _)| *it == heading) {
            Some((_, rows)) => *rows += &row,
            None => tables.push((heading, row)),
        }
    }

    // As in `--help`: arguments, flags without a heading, and then the other headings.
    tables.sort_by_key(|(heading, _)| match *heading {
        "Arguments" => 0,
        "Options" => 1,
        _ => 2,
    });
    tables
        .iter()
        .map(|(heading, rows)| format!("\n| {heading} | |\n|---|---|\n{rows}"))
        .collect()
}

fn row(argument: &Arg) -> String {
    let short = match argument.get_short() {
        Some(short) if argument.get_long().is_some() => format!("`-{short}`, "),
        _ => String::new(),
    };
    let name = argument.to_string().replace('|', "\\|");

    let mut help = argument
        .get_help()
        .map(ToString::to_string)
        .unwrap_or_default();
    let values = argument.get_possible_values();
    if !values.is_empty() && !argument.is_hide_possible_values_set() {
        let values: Vec<&str> = values.iter().map(|it| it.get_name()).collect();
        help += &format!(" [possible values: {}]", values.join(", "));
    }
    let defaults = argument.get_default_values();
    if let [default] = defaults
        && argument.get_action().takes_values()
        && !argument.is_hide_default_value_set()
    {
        help += &format!(" [default: {}]", default.display());
    }
    if let Some(variable) = argument.get_env() {
        help += &format!(" [environment variable: {}]", variable.display());
    }

    let help = help.replace('|', "\\|").replace('\n', " ");
    format!("| {short}`{name}` | {help} |\n")
}

/// Puts the indented lines into code blocks.
fn examples(text: &str) -> String {
    let mut result = "\n".to_owned();
    let mut is_code = false;
    for line in text.lines() {
        let command = line.strip_prefix("  ");
        if command.is_some() != is_code {
            result += if is_code { "```\n" } else { "\n```sh\n" };
            is_code = !is_code;
        }
        result += command.unwrap_or(line);
        result.push('\n');
    }

    if is_code { result + "```\n" } else { result }
}
