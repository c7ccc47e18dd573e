//! Non-blocking reads and writes on the socket of an outbound link. Any thread may write, also one
//! outside the tokio runtime.

use std::io::{self, IoSlice, Read, Write};

use parking_lot::Mutex;
use rustls::ClientConnection;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::stream::Stream;

/// A TCP connection, and its TLS session if it is encrypted.
pub(super) struct LinkSocket {
    tcp: TcpStream,
    /// The TLS session, or `None` if the connection is not encrypted.
    tls: Option<Mutex<ClientConnection>>,
}

/// Adapts a tokio socket to the `Read` and `Write` traits that rustls needs. Calls return
/// `WouldBlock` instead of waiting.
struct NonBlocking<'t>(&'t TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl LinkSocket {
    /// Takes over a connection that this node has dialled.
    ///
    /// # Errors
    /// When `stream` is the server side of a TLS connection.
    pub(super) fn new(stream: Stream) -> io::Result<Self> {
        match stream {
            Stream::Plain(tcp) => Ok(Self { tcp, tls: None }),
            Stream::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (socket, tls) = stream.into_inner();
                    Ok(Self { tcp: socket.into(), tls: Some(Mutex::new(tls)) })
                }
                TlsStream::Server(_) => Err(io::Error::other("a link is written by its dialler")),
            },
        }
    }

    /// Returns the underlying TCP connection.
    pub(super) const fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Writes as many bytes as possible without blocking, and returns their number. With TLS, some
    /// of them may stay buffered until [`LinkSocket::try_flush`].
    pub(super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.try_write_two_buffers(bytes, &[])
    }

    /// Like [`LinkSocket::try_write`], but writes two buffers with one system call.
    pub(super) fn try_write_two_buffers(&self, first: &[u8], second: &[u8]) -> io::Result<usize> {
        let parts = [first, second].map(IoSlice::new);
        let tls = match &self.tls {
            Some(tls) => tls,
            None if second.is_empty() => return self.tcp.try_write(first),
            None => return self.tcp.try_write_vectored(&parts),
        };
        let mut tls = tls.lock();
        self.flush_tls_to_socket(&mut tls)?;
        let count =
            tls.writer().write_vectored(if second.is_empty() { &parts[..1] } else { &parts })?;
        // The TLS session has taken `count` bytes, so they count as written even if the socket is
        // full.
        match self.flush_tls_to_socket(&mut tls) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            Ok(()) | Err(_) => Ok(count),
        }
    }

    /// Hands all buffered TLS data to the kernel, or returns `WouldBlock`.
    pub(super) fn try_flush(&self) -> io::Result<()> {
        self.tls.as_ref().map_or(Ok(()), |tls| self.flush_tls_to_socket(&mut tls.lock()))
    }

    fn flush_tls_to_socket(&self, tls: &mut ClientConnection) -> io::Result<()> {
        while tls.wants_write() {
            tls.write_tls(&mut NonBlocking(&self.tcp))?;
        }
        Ok(())
    }

    /// Returns whether the TLS session still buffers encrypted bytes.
    pub(super) fn has_unsent_tls_data(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.lock().wants_write())
    }

    /// Queues a TLS `close_notify`, which the next flush sends. Does nothing without TLS.
    pub(super) fn send_close_notify(&self) {
        if let Some(tls) = &self.tls {
            tls.lock().send_close_notify();
        }
    }

    /// Reads without blocking. Returns the number of bytes read, which is 0 at the end of the
    /// stream.
    pub(super) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.tcp.try_read(buffer) };
        let mut tls = tls.lock();
        loop {
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
            if tls.read_tls(&mut NonBlocking(&self.tcp))? == 0 {
                return Ok(0);
            }
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}
