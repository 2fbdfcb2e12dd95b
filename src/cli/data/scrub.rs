//! `data scrub`: has a node check its files now.

use std::time::Duration;

use clap::Args;
use riftmesh_api::answers::Envelope;
use riftmesh_api::files::ScrubAnswer;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::common::remote::progress_bar;
use crate::cli::common::units::megabytes;
use crate::output::count;

const PATH: &str = "/v1/files/scrub";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh data scrub --addr 127.0.0.1:7701
The node that answers reads all its files. It sets damaged ones aside, and stores
copy them again. Every node also does this by itself: `config show blobs.scrub-every`.
Exit codes: 0 none is damaged, 1 some were damaged or it failed, 3 no node answered")]
pub struct ScrubArgs {
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &ScrubArgs) -> anyhow::Result<Exit> {
    let (_, node) = args.ask.client().get_and_pin::<ScrubAnswer>(PATH)?;
    let mut scrub: Envelope<ScrubAnswer> = node.post(PATH, &())?;
    let bar = progress_bar(0, "files")?;
    while scrub.answer.is_running {
        std::thread::park_timeout(POLL_INTERVAL);
        scrub = node.get(PATH)?;
        bar.set_length(scrub.answer.files);
        bar.set_position(scrub.answer.checked);
    }
    bar.finish_and_clear();
    let name = &scrub.name;
    anyhow::ensure!(
        !scrub.answer.has_failed,
        "the scrub failed; `riftmesh node logs {name}` says why"
    );
    let files = count(scrub.answer.checked as usize, "file");
    let read = format!("{name} read {files} ({})", megabytes(scrub.answer.bytes));
    let line = match scrub.answer.damaged {
        0 => format!("{read}; none is damaged"),
        damaged => format!("{read} and set {damaged} aside; see `riftmesh data risk`"),
    };
    print_done(&args.ask, &scrub, &line)?;
    Ok(Exit::of(scrub.answer.damaged == 0))
}
