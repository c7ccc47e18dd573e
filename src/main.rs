//! The `paxosd` program: arguments and environment in, exit code out.

#[cfg(planted)]
compile_error!("planted bugs never ship: no paxosd is built with cfg(planted)");

use std::process::ExitCode;

use paxosd::{cli, config};

// mimalloc asks for transparent huge pages, which saves page faults for the many small objects of a
// write. jemalloc and glibc's allocator are slower here. tcmalloc is a little faster but needs a
// C++ compiler, and a cache of freed blocks would need unsafe code.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::run(std::env::args_os(), &config::environment()).into()
}
