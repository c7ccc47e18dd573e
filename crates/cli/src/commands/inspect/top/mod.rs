//! `paxosd top`: shows which callers and which keys cause the load.
//!
//! - `text`: formats a report as lines.
//! - `view`: what the live view shows, and how keys change that.
//! - `terminal`: takes over the terminal for the live view.

mod terminal;
mod text;
mod view;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use paxosd_config::Env;
use paxosd_survey::top::{ROWS_MAX, Top};
use tokio::time::{Instant, sleep_until};

use self::terminal::Terminal;
use self::view::{Reaction, View};
use crate::args::Format;
use crate::args::top::TopArgs;
use crate::connect::nodes::Nodes;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::top::{Selection, fetch_top};

/// The time between two reports in the live view.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Prints one report, or runs the live view.
pub(crate) async fn top(args: TopArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut prefix = args.prefix;
    if !prefix.is_empty() && !prefix.ends_with('/') {
        prefix.push('/');
    }
    let selection = Selection { prefix, caller: args.caller, sort: args.sort };
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    let is_live = has_terminal && !args.once && args.output != Format::Json;
    let limit = if is_live { ROWS_MAX } else { args.limit.into() };
    let top = fetch_top(&nodes, &selection, limit).await?;
    let colour = output::should_use_colour(env);
    if is_live {
        return run_live_view(&nodes, selection, top, colour).await;
    }
    if args.output == Format::Json {
        let json = serde_json::to_string(&top).map_err(|error| {
            Failure::new(Exit::Error, format!("cannot encode the document: {error}"))
        })?;
        return output::print_line(&output::json_line(&json));
    }
    output::print_line(&text::report(&top, colour, output::terminal_width()))
}

/// Shows the `first` report and the following ones, until the user quits. A report that fails does
/// not end the view, because an outage is when the view is needed most.
async fn run_live_view(
    nodes: &Nodes,
    selection: Selection,
    first: Top,
    colour: bool,
) -> Result<(), Failure> {
    let mut terminal =
        Terminal::take_over().map_err(|error| Failure::io("use the terminal", &error))?;
    let mut view = View::new(selection, first);
    let fetch_at = |at: Instant, selection: Selection| {
        Box::pin(async move {
            sleep_until(at).await;
            fetch_top(nodes, &selection, ROWS_MAX).await
        })
    };
    let mut next_report = fetch_at(Instant::now() + REFRESH_INTERVAL, view.selection().clone());
    loop {
        let screen = view.render(terminal.size(), colour);
        terminal.draw(&screen).map_err(|error| Failure::io("write to the terminal", &error))?;
        let wait = tokio::select! {
            report = &mut next_report => {
                view.on_report(report);
                REFRESH_INTERVAL
            }
            key = terminal.next_key() => match key.map_or(Reaction::Quit, |key| view.on_key(&key)) {
                Reaction::Quit => return Ok(()),
                Reaction::Redraw => continue,
                Reaction::Fetch => Duration::ZERO,
            }
        };
        next_report = fetch_at(Instant::now() + wait, view.selection().clone());
    }
}
