//! A fake HTTP node for client tests. The tests of the command line include this file too.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

/// Starts a server that responds to every request with this status line, or hangs up if it is `None`. Returns the
/// server's address.
pub fn fake_node(answer: Option<&'static str>) -> String {
    fake_node_with(answer, "said".to_owned())
}

/// Like [`fake_node`], with this body.
pub fn fake_node_with(answer: Option<&'static str>, body: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut request = [0; 4_096];
            let read = stream.read(&mut request).unwrap();
            if let Some(status) = answer.filter(|_| read > 0) {
                let text = format!(
                    "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.write_all(text.as_bytes()).unwrap();
                // Closing before the request's body is read would reset the connection, and lose the response.
                std::io::copy(&mut stream, &mut std::io::sink()).ok();
            }
        }
    });
    address
}
