//! `paxosd txn`: applies a transaction that is given as JSON, and prints its results.

use std::fmt::Write as _;

use paxosd_client::internal::{Action, TxnBody};
use paxosd_client::{OpResult, Txn, TxnResult};
use paxosd_config::Env;
use paxosd_http::body::parse_request;

use crate::args::TxnArgs;
use crate::connect::client::hints::write_failure;
use crate::connect::connect;
use crate::input::{self, read_stdin_bytes};
use crate::output::exit::{Exit, Failure};
use crate::output::{self, escape_for_display};

/// Applies the transaction and prints its results. Fails if its `else` branch ran.
pub(crate) async fn txn(args: TxnArgs, env: &Env) -> Result<(), Failure> {
    let body = read_transaction(args.transaction)?;
    let client = connect(&args.gateways, env).await?;
    let txn = Txn::from(body.clone());
    let done = match &args.key {
        Some(key) => client.txn_once(key, &txn).await,
        None => client.txn(&txn).await,
    };
    let has_failed = done.as_ref().is_ok_and(|it| !it.succeeded);
    let done = done.map_err(|error| {
        write_failure(error, "it is not known whether the transaction was applied")
    });
    output::print_response(args.gateways.output, done, |result| format_txn_result(&body, &result))?;
    if has_failed {
        return Err(Failure::new(Exit::Refused, "a condition does not hold, so only `else` ran"));
    }
    Ok(())
}

/// Parses the transaction in the argument `given`, or in standard input if that is `-`.
fn read_transaction(given: String) -> Result<TxnBody, Failure> {
    let text = if given == "-" {
        input::as_text("standard input", read_stdin_bytes()?.into())?
    } else {
        given
    };
    parse_request(text.as_bytes()).map_err(|problem| {
        Failure::new(Exit::Usage, format!("invalid transaction: {}", problem.explanation()))
            .hint("`paxosd help txn` has an example; for a file, write `paxosd txn - < FILE`")
    })
}

/// Returns a summary line, followed by the result of each operation as tab-separated fields.
fn format_txn_result(body: &TxnBody, result: &TxnResult) -> String {
    let (word, branch) =
        if result.succeeded { ("ok", &body.then) } else { ("else", &body.or_else) };
    let mut text = format!("{word}: revision {}", result.revision);
    if let Some(index) = result.last_index {
        write!(text, ", last index {index}").ok();
    }
    if result.repeated {
        text.push_str(" (applied before)");
    }
    for (action, result) in branch.iter().zip(&result.results) {
        text.extend(format_operation_result(action, result).iter().flat_map(|line| ["\n", line]));
    }
    text
}

/// Returns the output lines for one operation. A put has none.
fn format_operation_result(action: &Action, result: &OpResult) -> Vec<String> {
    const RESULT_OMITTED_TEXT: &str = "(the history no longer has this result)";
    match action {
        Action::Put(_) => Vec::new(),
        Action::Append(_) => {
            Vec::from_iter(result.index.map(|index| format!("append\tindex {index}")))
        }
        Action::Delete(_) if result.omitted => vec![format!("delete\t{RESULT_OMITTED_TEXT}")],
        Action::Delete(_) => vec![format!("delete\t{} deleted", result.deleted)],
        Action::Get(_) if result.omitted => vec![format!("get\t{RESULT_OMITTED_TEXT}")],
        Action::Get(_) if result.keys.is_empty() => vec!["get\t(no key)".to_owned()],
        Action::Get(_) => {
            let keys = result.keys.iter();
            keys.map(|entry| {
                format!(
                    "get\t{}\t{}",
                    escape_for_display(&entry.key),
                    escape_for_display(&entry.value)
                )
            })
            .collect()
        }
    }
}
