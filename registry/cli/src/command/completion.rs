//! `completion`

use clap::CommandFactory as _;
use clap_complete::Shell;

use crate::args::{Cli, plugin};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;

/// Prints the completion script of `shell`.
pub(crate) fn completion(shell: Shell, program_name: &'static str, screen: &Screen) -> Result<Exit, Error> {
    screen.write(&String::from_utf8_lossy(&script(shell, program_name)))?;
    Ok(Exit::Success)
}

/// Generates the script. For "registry ctl", the commands are nested under the outer program.
fn script(shell: Shell, program_name: &'static str) -> Vec<u8> {
    let mut names = program_name.split_whitespace().rev();
    let innermost = names.next().unwrap_or("registryctl");
    // Completion sees the whole line, including the program name.
    let mut command = Cli::command().name(innermost).no_binary_name(false);
    for outer in names {
        command = clap::Command::new(outer).subcommand(command);
    }
    if program_name == plugin::NAME {
        // A script for "kubectl registry" would replace the completion of kubectl itself.
        command = plugin::command().name("kubectl-registry").no_binary_name(false);
    }
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    script
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn script_for_every_shell_includes_commands_and_flags() {
        for shell in Shell::value_variants() {
            for program in ["registryctl", "registry ctl"] {
                let script = String::from_utf8(script(*shell, program)).unwrap();
                for word in ["deregister", "discover", "max-staleness", "endpoints"] {
                    assert!(script.contains(word), "{shell} script of {program} lacks {word}");
                }
            }
        }
    }

    #[test]
    fn script_completes_the_invoked_program() {
        let own = String::from_utf8(script(Shell::Bash, "registryctl")).unwrap();
        assert!(own.contains("complete -F _registryctl"), "{own}");
        let nested = String::from_utf8(script(Shell::Bash, "registry ctl")).unwrap();
        assert!(
            nested.contains("complete -F _registry ") && nested.contains("registry__subcmd__ctl"),
            "{nested}"
        );
    }
}
