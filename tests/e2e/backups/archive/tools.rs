//! The processes around an archive: archivers, and a real S3 server.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::NamedTempFile;
use testkit::documents::path;
use testkit::ports::address;
use testkit::process::Process;

/// Far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A process with its log. Dropping it kills the process.
pub(crate) struct Running(Process, NamedTempFile);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        Self(Process::start(command, log.path()).unwrap(), log)
    }

    /// Starts `paxosd archive run`, and waits for its first chain.
    pub(crate) fn archiver(mut command: Command) -> Self {
        let mut archiver = Self::start(&mut command);
        archiver.wait_until(|log| log.contains(" is complete"));
        archiver
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.1).unwrap()
    }

    pub(crate) fn wait_until(&mut self, is_done: impl Fn(&str) -> bool) {
        let begin = Instant::now();
        while !is_done(&self.log()) {
            assert!(self.0.runs() && begin.elapsed() < TIMEOUT, "{}", self.log());
            sleep(Duration::from_millis(50));
        }
    }

    pub(super) fn pause(&self) {
        self.0.signal(Signal::STOP);
    }

    pub(super) fn resume(&self) {
        self.0.signal(Signal::CONT);
    }

    /// An archiver stores a last increment then.
    pub(crate) fn stop(mut self) {
        assert!(self.0.end(Signal::TERM).success(), "{}", self.log());
    }

    pub(super) fn stop_with_error(mut self, error: &str) {
        assert_eq!(self.0.end(Signal::TERM).code(), Some(1), "{}", self.log());
        assert!(self.log().contains(error), "{}", self.log());
    }
}

/// Where a server with the bucket `backups` runs.
pub(crate) struct S3 {
    pub(crate) port: u16,
    pub(crate) dir: PathBuf,
}

impl S3 {
    pub(crate) fn start(&self) -> Running {
        let mut command = Command::new(path("tests/support/minio.sh"));
        let mut server = Running::start(command.arg(address(self.port).to_string()).arg(&self.dir));
        server.wait_until(|_| self.health().is_ok_and(|it| it.contains("200 OK")));
        server
    }

    fn health(&self) -> std::io::Result<String> {
        let (mut stream, mut answer) = (TcpStream::connect(address(self.port))?, String::new());
        stream.write_all(b"GET /minio/health/cluster HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        stream.read_to_string(&mut answer).map(|_| answer)
    }

    pub(crate) fn variables(&self) -> [(&'static str, String); 3] {
        [
            ("AWS_ENDPOINT_URL", format!("http://{}", address(self.port))),
            ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "test-secret".to_owned()),
        ]
    }
}

/// What `dir` has, in order.
pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths
}
