//! Test fixture: HTTP servers that stand in for a node, a proxy or a webhook.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

pub struct Request {
    /// The request line and the headers, with `\n` between them.
    pub head: String,
    pub body: String,
    pub stream: TcpStream,
}

impl Request {
    fn read(stream: TcpStream) -> io::Result<Self> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        Ok(Self {
            head: head.join("\n"),
            body: io::read_to_string(reader.by_ref().take(length.unwrap_or(0)))?,
            stream: reader.into_inner(),
        })
    }

    pub fn path(&self) -> &str {
        self.head.split(' ').nth(1).unwrap_or_default()
    }

    pub fn answer(mut self, status: u16, body: &str) -> io::Result<()> {
        let headers = format!("content-length: {}\r\nconnection: close\r\n", body.len());
        write!(self.stream, "HTTP/1.1 {status} -\r\n{headers}\r\n{body}")
    }
}

/// Calls `handle` for each connection in a thread of its own, and returns the server's address. Errors are ignored,
/// because a client may disconnect at any time.
pub fn serve(handle: impl Fn(Request) -> io::Result<()> + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let handle = Arc::new(handle);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = Arc::clone(&handle);
            std::thread::spawn(move || handle(Request::read(stream)?));
        }
    });
    address
}
