//! The options of `paxosd top`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use paxosd_survey::top::Sort;

use super::{Format, UrlArgs};

/// The options of `paxosd top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Count only the load within this folder, such as `orders/`.
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: String,
    /// Count only the load of this caller: a name, or an address.
    #[arg(long, value_name = "NAME")]
    pub caller: Option<String>,
    /// The figure by which the rows are sorted.
    #[arg(
        long,
        default_value = Sort::Calls.word(),
        value_parser = PossibleValuesParser::new(Sort::ALL.map(Sort::word))
            .try_map(|word| word.parse::<Sort>()),
    )]
    pub sort: Sort,
    /// The most rows in each table. The live view shows as many as fit.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=200))]
    pub limit: u8,
    /// Print one report and exit. That is also the default without a terminal.
    #[arg(long)]
    pub once: bool,
    /// The output format. `json` prints one report.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}
