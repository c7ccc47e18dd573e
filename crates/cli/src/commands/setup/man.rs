//! `paxosd man`: generates the manual pages from the definition of the command line, so that they
//! always match it.

use std::path::Path;
use std::{fs, io};

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::args::CommandLine;
use crate::args::manual::ManArgs;
use crate::output::exit::Failure;

/// Writes `paxosd.1` and a page for each subcommand, such as `paxosd-send.1`.
pub(crate) fn man(args: &ManArgs) -> Result<(), Failure> {
    let dir = args.dir.as_path();
    let failure = |error| Failure::io(format!("write the manual to {}", dir.display()), &error);
    fs::create_dir_all(dir).map_err(failure)?;
    let mut command = CommandLine::definition();
    command.build();
    write_pages(&command, dir).map_err(failure)
}

fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_pages(subcommand, dir)?;
    }
    let page = Man::new(command.clone()).source(concat!("paxosd ", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    page.render_title(&mut text)?;
    page.render_name_section(&mut text)?;
    page.render_synopsis_section(&mut text)?;
    page.render_description_section(&mut text)?;
    page.render_options_section(&mut text)?;
    if command.has_subcommands() {
        page.render_subcommands_section(&mut text)?;
    }
    if let Some(rest) = command.get_after_long_help() {
        help_to_man_sections(&rest.to_string()).to_writer(&mut text)?;
    }
    fs::write(dir.join(page.get_filename()), text)
}

/// Converts the examples and exit codes at the end of a subcommand's help into sections of a manual
/// page. A line such as `Exit codes:` begins a section. Each section turns off filling (`.nf`),
/// which would otherwise join its lines into one paragraph.
fn help_to_man_sections(help: &str) -> Roff {
    let mut page = Roff::new();
    for line in help.lines() {
        match line.strip_suffix(':').filter(|title| !title.starts_with(' ')) {
            Some(title) => {
                page.control("SH", [title.to_uppercase().as_str()]).control("nf", []);
            }
            None => {
                page.text([roman(line)]);
            }
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_has_a_page_with_its_example_and_the_exit_codes() {
        let dir = tempfile::tempdir().unwrap();
        man(&ManArgs { dir: dir.path().join("man1") }).unwrap();
        let page = |name: &str| fs::read_to_string(dir.path().join("man1").join(name)).unwrap();
        let main = page("paxosd.1");
        let command = CommandLine::definition();
        let shown = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        let subcommands: Vec<&str> = shown.map(Command::get_name).collect();
        assert!(subcommands.contains(&"send"), "{subcommands:?}");
        for subcommand in subcommands {
            let link = format!("paxosd\\-{subcommand}(1)");
            assert!(main.contains(&link), "paxosd.1 lists no {subcommand}");
            let page = page(&format!("paxosd-{subcommand}.1"));
            for section in ["NAME", "SYNOPSIS", "EXAMPLE", "\"EXIT CODES\""] {
                let heading = format!(".SH {section}\n");
                assert!(page.contains(&heading), "{subcommand}: {section}:\n{page}");
            }
        }
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let failure = man(&ManArgs { dir: file.path().join("man1") }).unwrap_err();
        assert!(failure.message.contains("man1"), "{failure}");
    }
}
