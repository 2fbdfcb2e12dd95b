//! Sends one order per job, for `job cancel`, `job retry` and `job release`.

use clap::Args;
use riftmesh_api::orders::Order;
use riftmesh_base::JobId;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};
use crate::output::eprint_line;

pub const CHANGE_EXAMPLES: &str = "\
Examples:
  riftmesh job cancel j42 j43
  riftmesh job release j42                       its worker is stuck: another one gets it
  riftmesh job retry j42                         it is dead or cancelled, and the cause is fixed
Each job is a separate request, so --repeat works with one job only.
Exit codes: 0 done, 1 one is refused: there is no such job, or its state does not allow it,
3 no node answered, 4 outcome unknown";

/// Options of `job cancel`, `job retry` and `job release`.
#[derive(Debug, Args)]
pub struct JobsArgs {
    /// Job ids, such as `j42 j43`
    #[arg(required = true, num_args = 1..=SUBMIT_JOBS_MAX)]
    ids: Vec<JobId>,
    #[command(flatten)]
    order: OrderArgs,
}

/// Sends one order per job. Continues after a refusal, but stops at the first order that gets no response.
pub fn change(
    args: &JobsArgs,
    make: impl Fn(JobId) -> Order,
    words: impl Fn(JobId) -> String,
) -> anyhow::Result<Exit> {
    let ids = &args.ids;
    args.order.check_repeat(ids.len())?;
    let mut exit = Exit::Ok;
    for (given, id) in (1..).zip(ids) {
        match order(&args.order, make(*id), |_| words(*id))? {
            Exit::Ok => {}
            Exit::Failed => exit = Exit::Failed,
            lost => {
                let rest: Vec<_> = ids[given..].iter().map(JobId::to_string).collect();
                if ids.len() > 1 {
                    eprint_line(&format!("this error concerns only {id}"));
                }
                if !rest.is_empty() {
                    eprint_line(&format!("not tried: {}", rest.join(" ")));
                }
                return Ok(lost);
            }
        }
    }
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use riftmesh_api::orders::OrderId;

    use super::*;
    use crate::cli::common::fake_node::fake_node as node;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        jobs: JobsArgs,
    }

    fn cancel(typed: &[&str]) -> anyhow::Result<Exit> {
        let words = ["cancel"].iter().chain(typed);
        let line = Line::try_parse_from(words)?;
        change(&line.jobs, Order::CancelJob, |id| id.to_string())
    }

    /// An id identifies one order, so `--repeat` is refused with several jobs.
    #[test]
    fn repeat_requires_a_single_job() {
        let refusing = node(Some("409 Conflict"));
        let id = OrderId::new(1, &Order::CancelJob(JobId(1))).to_string();
        let repeat = ["--addr", &refusing, "--repeat", &id];
        let one = cancel(&[&["j1"], &repeat[..]].concat()).unwrap();
        assert_eq!(one, Exit::Failed);
        let two = cancel(&[&["j1", "j2"], &repeat[..]].concat()).unwrap_err();
        assert!(two.to_string().contains("goes with one order"), "{two}");
        assert_eq!(
            cancel(&["j1", "j2", "--addr", &refusing]).unwrap(),
            Exit::Failed
        );
        assert!(
            cancel(&["--addr", &refusing]).is_err(),
            "a job id is required"
        );
    }
}
