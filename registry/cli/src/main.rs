//! The `registryctl` binary. Linked or copied to the name `kubectl-registry`, it is the kubectl plugin.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args = std::env::args_os();
    if args.next().is_some_and(|program| Path::new(&program).ends_with("kubectl-registry")) {
        registryctl::run_kubectl_plugin(args)
    } else {
        registryctl::run(args, "registryctl")
    }
}
