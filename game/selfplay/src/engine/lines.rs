//! Reads the protocol's lines on a thread, so that the receiver can search or keep a deadline meanwhile.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::mpsc::{Receiver, sync_channel};

/// The longest line, several times the text of the longest game.
const LINE_BYTES_MAX: usize = 256 << 10;
const LINES_QUEUED_MAX: usize = 16;

/// A trimmed line, or the reason why it could not be read.
pub type InputLine = Result<String, String>;

/// Returns the lines of `input` that are not blank. The channel closes at the end of the input.
pub fn read_lines(input: impl Read + Send + 'static) -> io::Result<Receiver<InputLine>> {
    let (sender, receiver) = sync_channel(LINES_QUEUED_MAX);
    let thread = std::thread::Builder::new().name("lines".to_owned());
    thread.spawn(move || {
        let send = |line| sender.send(line).is_ok();
        if let Err(error) = send_lines(BufReader::new(input), send) {
            // The receiver may be gone.
            send(Err(format!("cannot read a line: {error}")));
        }
    })?;
    Ok(receiver)
}

fn send_lines(mut input: impl BufRead, send: impl Fn(InputLine) -> bool) -> io::Result<()> {
    loop {
        let mut bytes = Vec::new();
        let mut limited = input.by_ref().take(LINE_BYTES_MAX as u64);
        let length = limited.read_until(b'\n', &mut bytes)?;
        let is_cut = length == LINE_BYTES_MAX && !bytes.ends_with(b"\n");
        let text = String::from_utf8_lossy(&bytes);
        let goes_on = match text.trim_start_matches('\u{feff}').trim() {
            _ if is_cut => send(Err(format!("a line is longer than {LINE_BYTES_MAX} bytes"))),
            "" => length > 0,
            // Old Mac files end their lines with a carriage return alone.
            text => (text.split('\r').map(str::trim))
                .all(|line| line.is_empty() || send(Ok(line.to_owned()))),
        };
        if !goes_on {
            return Ok(());
        }
        if is_cut {
            input.skip_until(b'\n')?;
        }
    }
}
