//! `paxosd login`: exchanges a user's password for a token.

use std::io::{self, IsTerminal as _};

use console::Term;
use paxosd_client::internal::{Call, Effect};
use paxosd_config::Env;
use serde::Deserialize;
use serde_json::json;

use crate::args::{Format, LoginArgs};
use crate::connect::connect;
use crate::connect::credentials::{PAXOSD_TOKEN, PAXOSD_TOKEN_FILE};
use crate::input::Lines;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;

/// The response to etcd's call `Authenticate`.
#[derive(Deserialize)]
struct LoginResponse {
    token: String,
}

/// Logs in, and prints the token.
pub(crate) fn login(args: &LoginArgs, env: &Env) -> Result<(), Failure> {
    let password = read_password(&args.name)?;
    // The token of an earlier login may have expired, and its file may be the one being written.
    let mut env = env.clone();
    env.remove(PAXOSD_TOKEN);
    env.remove(PAXOSD_TOKEN_FILE);
    let body = json!({ "name": args.name, "password": password });
    // A second login does no harm, so the call may go to several nodes.
    let call = Call::post(Effect::None, "/v3/auth/authenticate", &body)?.untimed();
    let reply = block_on(async {
        Ok(connect(&args.gateways, &env).await?.call::<LoginResponse>(call).await)
    })?;
    if args.gateways.output == Format::Json {
        return output::print_json_response(reply);
    }
    output::print_line(&reply?.token)
}

/// Asks for the password without showing it, or reads it from a pipe or a file. There is no option
/// for it, because other users of the machine can read command lines.
fn read_password(name: &str) -> Result<String, Failure> {
    let password = if io::stdin().is_terminal() {
        let terminal = Term::stderr();
        if !terminal.is_term() {
            return Err(Failure::new(Exit::Usage, "cannot ask for the password")
                .hint("do not redirect standard error, or pass the password on standard input"));
        }
        terminal
            .write_str(&format!("Password of {}: ", output::printable(name)))
            .and_then(|()| terminal.read_secure_line())
            .map_err(|error| Failure::io("read the password", &error))?
    } else {
        Lines::new(Box::new(io::stdin().lock())).next_line_text()?.unwrap_or_default()
    };
    if password.is_empty() {
        return Err(Failure::new(Exit::Usage, "the password is empty")
            .hint("type it in a terminal, or pass it on standard input"));
    }
    Ok(password)
}
