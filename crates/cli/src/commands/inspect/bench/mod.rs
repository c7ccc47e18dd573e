//! `paxosd bench`: runs a load test and prints the result.
//!
//! - `work` and `keys` build the requests.
//! - `load` schedules and sends them.
//! - `tally` records latencies and failures.
//! - `disk` checks whether the acceptors really sync.
//! - `report` formats the result.

mod disk;
mod keys;
mod load;
mod report;
mod tally;
mod work;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use paxosd_config::Env;
use paxosd_core::types::Role;
use tokio::task::LocalSet;
use tokio::time::{Instant, interval};

use self::disk::SyncBaseline;
use self::load::{Load, RequestSchedule};
use self::report::Report;
use self::tally::Tally;
use self::work::RequestBuilder;
use crate::args::{Api, BenchArgs, Format, IS_QUICK_BUILD, Work};
use crate::connect::client::http_client_for_cluster;
use crate::connect::credentials::{load_bearer, load_client_tls};
use crate::connect::{Gateways, find_gateways};
use crate::output;
use crate::output::exit::{Exit, Failure};

/// How often the progress bar is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the load and prints the result.
pub(crate) async fn bench(args: BenchArgs, env: &Env) -> Result<(), Failure> {
    check_options(&args)?;
    let Gateways { endpoints, config, .. } =
        find_gateways(&args.gateways, &[Role::Client], env).await?;
    let requests = RequestBuilder::new(&args, load_bearer(config.as_ref(), env)?);
    let tls = load_client_tls(config.as_ref(), env)?;
    if args.api == Api::EtcdGrpc && tls.now().is_some() {
        let failure = Failure::new(Exit::Usage, "--api etcd-grpc works only without TLS");
        return Err(failure.hint("use --api etcd-json"));
    }
    if IS_QUICK_BUILD {
        output::print_to_stderr(
            "warning: this is the quick build, which is much slower than a release\n  \
             to measure, run `./run.sh stop && ./run.sh`, and use target/release/paxosd",
        );
    }
    // If the client nodes are given by URL, there is no configuration, and the acceptors are
    // unknown.
    let disks = match config {
        None => None,
        Some(config) => {
            let client = http_client_for_cluster(&config, args.gateways.config.as_deref(), env)?;
            Some((SyncBaseline::fetch_before_load(&client, &config, env).await, client))
        }
    };
    let start = Instant::now();
    let warmup = if args.requests.is_some() { 0 } else { args.warmup_seconds };
    let counted_from = start + Duration::from_secs(warmup);
    let load = Rc::new(Load {
        endpoints,
        tls,
        tally: RefCell::new(Tally::new(counted_from, requests.kinds())),
        request_builder: requests,
        timeout: Duration::from_millis(args.gateways.timeout_ms),
        schedule: RequestSchedule {
            start,
            end: args.requests.is_none().then(|| counted_from + Duration::from_secs(args.seconds)),
            requests_max: args.requests,
            requests_per_second: args.rate,
            requests_issued: Cell::new(0),
            is_interrupted: Cell::new(false),
        },
    });
    LocalSet::new().run_until(run_load_with_progress(&load, args.clients)).await;
    let ended = Instant::now();
    let acceptors = match disks {
        Some((disks, client)) => disks.fetch_syncs_since_baseline(&client).await,
        None => Vec::new(),
    };
    let load = Rc::into_inner(load).expect("every caller has ended");
    let (results, measured) = load.tally.into_inner().finish(ended);
    print_report(&args, &Report::new(&args, results, measured, acceptors), env)
}

/// Rejects options that contradict each other, and a load that would append to the list unless the
/// user has asked for that.
fn check_options(args: &BenchArgs) -> Result<(), Failure> {
    let is_list = args.api == Api::List;
    if !is_list && args.values > 1 {
        return Err(Failure::new(Exit::Usage, "--values works only with --api list"));
    }
    if is_list && args.keys.is_some() {
        let problem = "--keys works only with --api etcd-json or etcd-grpc";
        return Err(Failure::new(Exit::Usage, problem));
    }
    if is_list && matches!(args.work, Work::Write | Work::Mixed) && !args.append_to_list {
        let problem = "this load would append test values to the list, where they stay";
        return Err(Failure::new(Exit::Usage, problem)
            .hint("--api etcd-json writes keys below paxosd-bench/ instead, which you can delete")
            .append_hint("on a test cluster, add --append-to-list"));
    }
    Ok(())
}

/// Runs the callers until the schedule ends or Ctrl-C is pressed. After Ctrl-C, the results so far
/// are reported.
async fn run_load_with_progress(load: &Rc<Load>, callers: u32) {
    let bar = progress_bar(&load.schedule);
    let mut ticks = interval(PROGRESS_INTERVAL);
    let running = load::run_callers(load, callers);
    tokio::pin!(running);
    loop {
        tokio::select! {
            () = &mut running => break,
            _ = tokio::signal::ctrl_c() => load.schedule.is_interrupted.set(true),
            _ = ticks.tick() => update_progress(&bar, load),
        }
    }
    bar.finish_and_clear();
}

/// Creates the progress bar. It is drawn on standard error, and only if that is a terminal.
fn progress_bar(schedule: &RequestSchedule) -> ProgressBar {
    let length = match (schedule.requests_max, schedule.end) {
        (Some(requests), _) => requests,
        (None, end) => end.map_or(0, |end| millis(end.duration_since(schedule.start))),
    };
    let style = ProgressStyle::with_template("{wide_bar} {percent:>3}%  {msg}");
    ProgressBar::new(length).with_style(style.expect("the template is right"))
}

fn update_progress(bar: &ProgressBar, load: &Load) {
    let position = match load.schedule.requests_max {
        Some(_) => load.schedule.requests_issued.get(),
        None => millis(load.schedule.start.elapsed()),
    };
    bar.set_position(position);
    bar.set_message(format!("{} requests", load.tally.borrow().successful_requests()));
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Prints `report`. Fails if no request has succeeded.
fn print_report(args: &BenchArgs, report: &Report, env: &Env) -> Result<(), Failure> {
    match args.gateways.output {
        Format::Text => {
            output::print_line(
                &report.to_text(output::should_use_colour(env), output::terminal_width()),
            )?;
        }
        Format::Json => {
            let json = serde_json::to_string(report).map_err(|error| {
                Failure::new(Exit::Error, format!("cannot encode the report: {error}"))
            })?;
            output::print_line(&json)?;
        }
    }
    if report.successful_requests() == 0 {
        let message = format!("no request succeeded: {}", report.describe_failures());
        return Err(Failure::new(Exit::Unavailable, message)
            .hint("`paxosd status` shows which nodes are down"));
    }
    Ok(())
}
