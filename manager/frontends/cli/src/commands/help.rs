//! `skep --help`, shell completion and manual pages.

use crate::error::CliError;
use crate::terminal::out;
use std::path::Path;

/// A heading of the help, and its commands.
type Group = (&'static str, &'static [&'static str]);

/// `skep --help` lists only these.
pub(super) const FIRST_SCREEN: [Group; 2] = [
    (
        "Run the Compose file in this directory",
        &[
            "up", "down", "plan", "ps", "logs", "exec", "restart", "rollback",
        ],
    ),
    (
        "Set up and watch the cluster",
        &["init", "add", "status", "why", "dashboard"],
    ),
];

/// `skep help` and the reference list all commands.
pub(super) const COMMAND_GROUPS: [Group; 9] = [
    (
        "The stack in this directory",
        &[
            "up", "down", "plan", "ps", "logs", "exec", "run", "cp", "start", "stop", "restart",
            "scale", "pull", "build", "rollback",
        ],
    ),
    (
        "Applications",
        &["ls", "stack", "service", "cron", "outdated"],
    ),
    (
        "Cluster",
        &["init", "join", "leave", "join-token", "node", "context"],
    ),
    (
        "Installation",
        &["add", "upgrade", "purge", "daemon", "completion"],
    ),
    (
        "Resources",
        &[
            "image", "network", "volume", "config", "secret", "login", "logout",
        ],
    ),
    ("Websites", &["domain", "address"]),
    ("Security", &["autolock", "unlock", "ca"]),
    (
        "Recovery",
        &["snapshot", "backup", "recover", "restore", "rejoin"],
    ),
    (
        "Monitoring",
        &[
            "status",
            "why",
            "top",
            "events",
            "dashboard",
            "alert",
            "doctor",
            "version",
        ],
    ),
];

/// Lists the subcommands of `skep` in groups: clap can only print them as one list.
pub(super) fn group_commands(skep: clap::Command, groups: &[Group]) -> clap::Command {
    let header = *skep.get_styles().get_header();
    let literal = *skep.get_styles().get_literal();
    let names = groups.iter().flat_map(|(_, names)| *names);
    let width = names.map(|it| it.len()).max().unwrap_or_default();

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in groups {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for name in *names {
            let about = skep
                .find_subcommand(name)
                .and_then(clap::Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }

    template += &format!("\n{header}Options:{header:#}\n");
    template += "{options}{after-help}";
    skep.help_template(template)
}

pub(super) fn completion(
    mut skep: clap::Command,
    shell: clap_complete::Shell,
) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut skep, "skep", &mut script);
    out::write(script)
}

pub(super) fn manual(skep: clap::Command, directory: &Path) -> Result<(), CliError> {
    let written = clap_mangen::generate_to(skep, directory);
    written.map_err(|it| CliError::Failed(format!("cannot write to {}: {it}", directory.display())))
}

#[cfg(test)]
mod docker_flags;
#[cfg(test)]
mod documents;
#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let skep = crate::commands::command();
        let visible = skep.get_subcommands().filter(|it| !it.is_hide_set());
        let visible: BTreeSet<&str> = visible.map(clap::Command::get_name).collect();
        let listed: Vec<&str> = COMMAND_GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        assert_eq!(listed.iter().copied().collect::<BTreeSet<_>>(), visible);
        assert_eq!(listed.len(), visible.len(), "a command is listed twice");
    }

    #[test]
    fn the_first_screen_is_short_and_leads_to_all_commands() {
        let first = crate::commands::command().render_help().to_string();
        expect_test::expect_file!["help/first_screen.txt"].assert_eq(&first);

        let full = crate::commands::command_with_full_help().render_help();
        assert!(full.to_string().contains("  service     Manage services"));
    }

    /// With `defer`, a doc comment on a struct of options would replace the description.
    #[test]
    fn deferred_commands_keep_their_description() {
        let mut built = crate::commands::command();
        built.build();
        for command in crate::commands::command().get_subcommands() {
            let after = built
                .find_subcommand(command.get_name())
                .expect("it is still there");
            assert_eq!(command.get_about(), after.get_about());
        }
    }

    #[test]
    fn every_visible_command_and_argument_is_described() {
        fn check(command: &clap::Command) {
            let name = command.get_name();
            assert!(command.get_about().is_some(), "{name}");
            for argument in command.get_arguments().filter(|it| !it.is_hide_set()) {
                assert!(argument.get_help().is_some(), "{name}: {argument}");
            }
            command
                .get_subcommands()
                .filter(|it| !it.is_hide_set())
                .for_each(check);
        }
        let mut skep = crate::commands::command();
        skep.build();
        check(&skep);
    }
}
