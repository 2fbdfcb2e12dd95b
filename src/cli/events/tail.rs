//! `events tail`: prints events as the log is applied.

use std::io::BufRead;

use riftmesh_api::answers::EventLine;
use riftmesh_api::client::policy::HttpFailure;
use riftmesh_base::Millis;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::AskArgs;
use crate::interrupt::exit_when_stdout_closes;
use crate::output::{eprint_line, is_open, joined, print_line};

/// Prints at most `left` lines of the live stream.
pub fn run(after: Option<u64>, mut left: u64, ask: &AskArgs) -> anyhow::Result<Exit> {
    let after_part = after.map_or_default(|after| format!("?after={after}"));
    let lines = ask.client().stream(&format!("/v1/events{after_part}"))?;
    exit_when_stdout_closes()?;

    let (mut last, mut ending) = (after, "the node ended the stream".to_owned());
    for line in lines.lines() {
        let line = match line {
            Ok(line) => line,
            Err(error) => {
                let failure = HttpFailure::from(ureq::Error::from(error));
                ending = format!("the stream broke off: {failure}");
                break;
            }
        };
        let event = serde_json::from_str::<serde_json::Value>(&line);
        if let Ok(event) = &event {
            last = event["applied"]["index"].as_u64().or(last);
        }
        if ask.json {
            print_line(&line);
        } else {
            print(serde_json::from_value(event?)?);
        }
        left -= 1;
        if left == 0 || !is_open() {
            return Ok(Exit::Ok);
        }
    }
    eprint_line(&format!(
        "{ending}; ask another one with --addr, or try again"
    ));
    if let Some(last) = last {
        eprint_line(&format!(
            "`--after {last}` continues with the events that are missing"
        ));
    }
    Ok(Exit::Failed)
}

fn print(line: EventLine) {
    match line {
        EventLine::Applied {
            index,
            effects,
            date,
            ..
        } => {
            let date = date.map_or_default(|date| format_date(Some(&date), Millis(0)) + "  ");
            print_line(&format!("{index} {date}{}", joined(effects, "; ")));
        }
        EventLine::Gap => print_line("gap: some events were missed"),
    }
}
