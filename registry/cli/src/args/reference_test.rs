//! Generates the command reference in `docs/reference/cli.md`. `UPDATE_DOCS=1` rewrites it.

use clap::{Arg, Command};

use super::{Cli, plugin};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
const MARKER: &str =
    "<!-- The rest of this page is generated: UPDATE_DOCS=1 cargo test -p registryctl reference -->\n";

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = arg.get_help().unwrap_or_else(|| panic!("{arg} has no help")).to_string();
    let mut note = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            help += &format!(" [{label}: {}]", values.join(", "));
        }
    };
    if arg.get_action().takes_values() && !arg.is_hide_default_value_set() {
        note("values", arg.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect());
        note("default", arg.get_default_values().iter().map(|value| value.display().to_string()).collect());
    }
    note("env", arg.get_env().iter().map(|name| format!("`{}`", name.display())).collect());
    note("alias", arg.get_visible_aliases().iter().flatten().map(|name| format!("`--{name}`")).collect());
    format!("| `{short}{}` | {help} |\n", arg.to_string().replace('|', "\\|"))
}

fn table(command: &Command, include: impl Fn(&Arg) -> bool) -> String {
    let args = command.get_arguments().filter(|arg| include(arg) && arg.get_id() != "help");
    let rows: String = args.map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Description |\n|---|---|\n{rows}") }
}

fn sections(command: &Command, path: &str) -> String {
    if command.has_subcommands() {
        let children =
            command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set());
        return children.map(|child| sections(child, &format!("{path} {}", child.get_name()))).collect();
    }
    format!(
        "\n###{path}\n\n{}.\n\n```text\n{}\n```\n{}",
        command.get_about().unwrap(),
        command.clone().render_usage().to_string().trim_start_matches("Usage: "),
        table(command, |arg| !arg.is_global_set())
    )
}

#[test]
fn reference_matches_the_command_line() {
    let (mut cli, mut plugin) = (Cli::command_named("registryctl"), plugin::command());
    cli.build();
    plugin.build();
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (guide, _) = page.split_once(MARKER).unwrap();
    let expected = format!(
        "{guide}{MARKER}\n## Exit codes\n\n```text\n{}\n```\n\n## Global flags\n{}\n## Plugin flags\n{}\n## Commands\n{}",
        crate::exit::HELP.trim_start_matches("Exit codes:\n"),
        table(&cli, Arg::is_global_set),
        table(&plugin, |arg| arg.get_help_heading() == Some("Kubernetes options")),
        sections(&cli, "") + &sections(plugin.find_subcommand("ui").unwrap(), " ui")
    );
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "docs/reference/cli.md is out of date; rerun with UPDATE_DOCS=1");
    }
}
