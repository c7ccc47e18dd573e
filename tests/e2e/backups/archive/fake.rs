//! A small S3 with the bucket `backups`, which makes the trouble that a test asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// Gets the method and the key of a request, and may return the status and the body of its answer.
type Trouble = dyn Fn(&str, &str) -> Option<(u16, String)> + Send + Sync;

pub(super) struct FakeS3 {
    pub(super) port: u16,
    pub(super) objects: Mutex<BTreeMap<String, Vec<u8>>>,
    trouble: Mutex<Arc<Trouble>>,
}

impl FakeS3 {
    pub(super) fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let s3 = Arc::new(Self {
            port,
            objects: Mutex::default(),
            trouble: Mutex::new(Arc::new(|_, _| None)),
        });
        let served = s3.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let s3 = served.clone();
                thread::spawn(move || s3.serve(&stream));
            }
        });
        s3
    }

    pub(super) fn set_trouble(
        &self,
        trouble: impl Fn(&str, &str) -> Option<(u16, String)> + Send + Sync + 'static,
    ) {
        *self.trouble.lock().unwrap() = Arc::new(trouble);
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.objects.lock().unwrap().keys().cloned().collect()
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<_> =
            (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body).ok()?;
        let line = head.first()?.replace("%2F", "/");
        let [method, target, _] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.strip_prefix("/backups/").unwrap_or("");
        let trouble = self.trouble.lock().unwrap().clone();
        let (status, body) = match trouble(method, key) {
            Some((status, text)) => (status, text.into()),
            None => self.answer(method, key, query, body),
        };
        let headers =
            "ETag: 1\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nConnection: close";
        let head =
            format!("HTTP/1.1 {status} -\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.into(), body].concat()).ok()
    }

    /// It has no bulk deletion, and all its objects are old.
    fn answer(&self, method: &str, key: &str, query: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let mut objects = self.objects.lock().unwrap();
        match (method, key) {
            ("PUT", _) => drop(objects.insert(key.to_owned(), body)),
            ("DELETE", _) => drop(objects.remove(key)),
            ("GET", "") => return (200, listing(&objects, query).into()),
            ("GET", _) => {
                return objects.get(key).map_or((404, Vec::new()), |it| (200, it.clone()));
            }
            _ => return (501, Vec::new()),
        }
        (200, Vec::new())
    }
}

pub(super) fn error(status: u16, code: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code><Message>{code}</Message></Error>"))
}

fn listing(objects: &BTreeMap<String, Vec<u8>>, query: &str) -> String {
    let prefix = query.split('&').find_map(|it| it.strip_prefix("prefix=")).unwrap_or("");
    let row = |(key, bytes): (&String, &Vec<u8>)| {
        let (size, time) = (bytes.len(), "<LastModified>2020-01-01T00:00:00Z</LastModified>");
        Some(
            match key.strip_prefix(prefix)?.split_once('/').filter(|_| query.contains("delimiter"))
            {
                Some((folder, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                None => format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>"),
            },
        )
    };
    let rows: BTreeSet<String> = objects.iter().filter_map(row).collect();
    format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(rows))
}
