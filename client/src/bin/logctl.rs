//! The `logctl` program. Its code is in `logctl-cli`, which a new commit hash therefore does not recompile.

fn main() -> std::process::ExitCode {
    logctl_cli::main(logd_build_info::commit!())
}
