//! gRPC callers, of which many share an HTTP/2 connection, as gRPC's own clients do.

use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use http::Uri;
use testkit::grpc::{Channel, Error};

use super::{BROKEN, Setback, UNREACHABLE};

/// What is asked, and what a grant looks like.
pub(crate) struct Work {
    /// `/package.Service/Method`.
    pub(crate) path: &'static str,
    /// The message of a number, with its prefix.
    pub(crate) message: Box<dyn Fn(u64) -> Bytes>,
    /// Says of the message of an answer what is wrong with it.
    pub(crate) check: fn(&[u8]) -> Result<(), &'static str>,
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

/// One who asks over gRPC.
#[derive(Debug)]
pub(crate) struct Caller {
    uri: Uri,
    channel: Rc<Channel>,
    work: Rc<Work>,
}

impl Caller {
    pub(crate) fn new(channel: Rc<Channel>, work: Rc<Work>) -> Self {
        Self { uri: channel.uri(work.path), channel, work }
    }

    pub(super) async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let message = self.channel.exchange(self.uri.clone(), (self.work.message)(number)).await?;
        (self.work.check)(&message).map_err(|wrong| Setback::Refused(wrong.to_owned()))
    }

    pub(super) fn hang_up(&mut self) {
        self.channel.hang_up();
    }
}

impl From<Error> for Setback {
    fn from(error: Error) -> Self {
        match error {
            Error::Unreachable(_) => UNREACHABLE,
            Error::Broken(_) => BROKEN,
            Error::Garbled(_) | Error::Status(..) => {
                Self::Refused(error.to_string().replace("%20", " "))
            }
        }
    }
}
