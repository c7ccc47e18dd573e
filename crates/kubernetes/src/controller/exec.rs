//! Runs a command in a pod, as `kubectl exec` does, and returns what it prints.
//!
//! Kubernetes streams the output over a WebSocket (RFC 6455). The first byte of each message names
//! its channel. This client sends nothing, and reads until the server closes the connection.

use std::fmt::Write as _;
use std::time::Duration;

use http_body_util::Full;
use hyper::header::{
    CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::api::{Api, ApiError, Kind};
use crate::json::text_at;

/// How long a command may take, including its start on a busy machine.
const EXEC_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum length of all output, in bytes.
const OUTPUT_BYTES_MAX: u64 = 4 << 20;

const STDOUT_CHANNEL: u8 = 1;
/// The channel of the last message, which says whether the command has succeeded.
const STATUS_CHANNEL: u8 = 3;

const CONTINUATION_OPCODE: u8 = 0;
const BINARY_OPCODE: u8 = 2;
const CLOSE_OPCODE: u8 = 8;

/// Runs `command` in `container` of `pod`. Returns its standard output if it succeeds.
pub(super) async fn exec(
    api: &Api,
    pod: &str,
    container: &str,
    command: &[&str],
) -> Result<String, ApiError> {
    let act = format!("run a command in the pod {pod}");
    let mut path = format!("{}/exec?stdout=true&container={container}", api.path(Kind::POD, pod));
    for word in command {
        write!(path, "&command={}", utf8_percent_encode(word, NON_ALPHANUMERIC)).ok();
    }
    let request = api
        .request(&act)?
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        // The key protects against caches on the way, and there are none inside TLS.
        .header(SEC_WEBSOCKET_KEY, "cGF4b3NkLWNvbnRyb2xsZQ==")
        .header(SEC_WEBSOCKET_PROTOCOL, "v4.channel.k8s.io")
        .body(Full::default())
        .map_err(|error| ApiError::new(&act, &error))?;
    let run = async {
        let upgraded = api.client.upgrade(&api.server, &path, request).await;
        let stream = TokioIo::new(upgraded.map_err(|error| error.to_string())?);
        read_output(stream).await
    };
    let output = tokio::time::timeout(EXEC_TIMEOUT, run).await;
    output
        .unwrap_or_else(|_| Err("it takes too long".to_owned()))
        .map_err(|why| ApiError::new(&act, &why))
}

/// Reads the frames that the server sends, and returns the standard output in them.
async fn read_output(stream: impl AsyncRead + Unpin) -> Result<String, String> {
    let mut stream = stream.take(OUTPUT_BYTES_MAX);
    let mut stdout = Vec::new();
    let mut status = Vec::new();
    let mut channel = 0;
    // The server may also close the connection without a frame. The status shows whether the output
    // is complete.
    while let Ok((opcode, payload)) = read_frame(&mut stream).await {
        let data = match (opcode, payload.split_first()) {
            (CLOSE_OPCODE, _) => break,
            (BINARY_OPCODE, Some((first, data))) => {
                channel = *first;
                data
            }
            (CONTINUATION_OPCODE, _) => &payload,
            _ => continue,
        };
        match channel {
            STDOUT_CHANNEL => stdout.extend_from_slice(data),
            STATUS_CHANNEL => status.extend_from_slice(data),
            _ => {}
        }
    }
    let status: Value = serde_json::from_slice(&status).map_err(|_| "its output is cut off")?;
    if text_at(&status, "/status") == "Success" {
        Ok(String::from_utf8_lossy(&stdout).into_owned())
    } else {
        Err(text_at(&status, "/message").to_owned())
    }
}

/// Reads one frame of a server, which is never masked. Returns its opcode and its payload.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<(u8, Vec<u8>)> {
    let opcode = stream.read_u8().await? & 0x0f;
    let length = match stream.read_u8().await? {
        126 => stream.read_u16().await?.into(),
        127 => stream.read_u64().await?,
        length => length.into(),
    };
    let mut payload = Vec::new();
    stream.take(length).read_to_end(&mut payload).await?;
    Ok((opcode, payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUCCESS: &[u8] = b"\x82\x15\x03{\"status\":\"Success\"}";

    #[tokio::test]
    async fn the_output_is_collected_from_frames_of_any_length() {
        let long = [b"\x82\x7e\x01\x01\x01".as_slice(), &[b'x'; 256]].concat();
        let pieces = b"\x02\x02\x01a\x89\x00\x80\x01b\x82\x02\x02e";
        let stream = [b"\x82\x01\x01", long.as_slice(), pieces, SUCCESS, b"\x88\x00"].concat();
        assert_eq!(read_output(stream.as_slice()).await, Ok("x".repeat(256) + "ab"));
    }

    #[tokio::test]
    async fn output_without_a_successful_end_is_an_error() {
        assert_eq!(read_output(&b"\x82\x02\x01a"[..]).await, Err("its output is cut off".into()));
        let failure = b"\x82\x02\x01a\x82\x11\x03{\"message\":\"no\"}";
        assert_eq!(read_output(&failure[..]).await, Err("no".into()));
    }
}
