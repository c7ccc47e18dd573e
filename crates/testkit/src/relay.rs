//! A TCP proxy with a thread for each direction. Its delays are finer than the timers of a runtime,
//! and a test may change what it carries.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// Gets each chunk, and when its connection was opened. Returns by how much to delay the chunk.
pub type Filter = Arc<dyn Fn(&mut Vec<u8>, Instant) -> Duration + Send + Sync>;

/// Takes connections until it is dropped.
#[derive(Debug)]
pub struct Relay(Arc<SocketAddr>);

impl Relay {
    /// Listens at a free port, and carries each connection to `target`.
    ///
    /// # Errors
    /// When there is no free port.
    pub fn start(target: SocketAddr, filter: Filter) -> io::Result<Self> {
        let listener = TcpListener::bind((target.ip(), 0))?;
        let address = Arc::new(listener.local_addr()?);
        let alive = Arc::downgrade(&address);
        spawn(move || {
            for caller in listener.incoming().flatten().take_while(|_| alive.strong_count() > 0) {
                let Ok(node) = TcpStream::connect(target) else { continue };
                let (caller, node) = (Arc::new(caller), Arc::new(node));
                carry(caller.clone(), node.clone(), filter.clone());
                carry(node, caller, filter.clone());
            }
        });
        Ok(Self(address))
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        *self.0
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The listener looks at the old value when the next connection comes.
        self.0 = Arc::new(self.address());
        drop(TcpStream::connect(self.address()));
    }
}

fn carry(from: Arc<TcpStream>, to: Arc<TcpStream>, filter: Filter) {
    let ((sender, chunks), opened) = (mpsc::sync_channel(4096), Instant::now());
    spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = (&*from).read(&mut buffer) {
            let mut chunk = buffer[..count].to_vec();
            sender.send((Instant::now() + filter(&mut chunk, opened), chunk)).ok()?;
        }
        // The end of the stream is delayed too.
        sender.send((Instant::now() + filter(&mut Vec::new(), opened), Vec::new())).ok()
    });
    spawn(move || {
        to.set_nodelay(true)?;
        for (due, chunk) in chunks {
            sleep(due.saturating_duration_since(Instant::now()));
            (&*to).write_all(&chunk)?;
        }
        to.shutdown(Shutdown::Write)
    });
}
