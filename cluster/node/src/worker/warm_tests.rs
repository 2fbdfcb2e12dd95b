//! Tests of a warm runner's supervision, with shell scripts as runners.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::FencingToken;
use serde_json::json;

use super::process::{ChildEnd, JobProgram, RunningJob};
use super::warm::WarmRunner;
use super::wire::ChildLine;
use crate::runtime::fault::MachineFault;

const PATIENT: Duration = Duration::from_secs(60);

/// `script` can call `done_with GRANT`.
fn runner(script: &str) -> Arc<WarmRunner> {
    let script = format!(
        r#"done_with() {{ echo '{{"grant":'$1',"say":"done","made":{{"made":"match","wins":'$1',"losses":0}}}}'; }}
        echo '{{"say":"ready","pci_address":"0000:07:00.0"}}'
        {script}"#
    );
    let shell = JobProgram::new("/bin/sh", ["-c", &script]);
    WarmRunner::new(&shell, "cuda:0", "kernels".as_ref())
}

async fn start(runner: &WarmRunner, grant: u64) -> RunningJob {
    let assignment = json!({"job": "j3"});
    let process = runner.process().await.unwrap();
    process.run(FencingToken(grant), &assignment).await.unwrap()
}

async fn end(job: &mut RunningJob) -> ChildEnd {
    loop {
        let line = job.next_line().await;
        if line.as_ref().is_none_or(ChildLine::is_last) {
            return job.end(line).await;
        }
    }
}

async fn wins(job: &mut RunningJob) -> u64 {
    match end(job).await {
        ChildEnd::Done(made) => made["wins"].as_u64().unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn each_gpu_has_its_own_folder_of_kernels() {
    // The script answers with the value of `--kernels`.
    let script = r#"echo '{"say":"ready","pci_address":"'$3'"}'; read never"#;
    let shell = JobProgram::new("/bin/sh", ["-c", script]);
    for (gpu, folder) in [("cuda:0", "kernels/cuda-0"), ("cuda:1", "kernels/cuda-1")] {
        let runner = WarmRunner::new(&shell, gpu, "kernels".as_ref());
        assert_eq!(
            runner.test(PATIENT).await.unwrap().pci_address.unwrap(),
            folder
        );
    }
}

/// The first job's supervisor reads nothing until the second job is done.
#[tokio::test]
async fn each_job_gets_its_own_result_despite_noise_and_a_slow_neighbour() {
    let runner = runner(
        r#"read one; read two
        echo 'a word from the driver'; head -c 100000 /dev/zero; echo; echo 'a warning' >&2
        for _ in $(seq 1000); do echo '{"grant":1,"say":"working"}'; done
        done_with 1; done_with 2; read three; done_with 3; read never"#,
    );
    assert_eq!(
        runner.test(PATIENT).await.unwrap().pci_address.unwrap(),
        "0000:07:00.0"
    );
    let (mut one, mut two) = (start(&runner, 1).await, start(&runner, 2).await);
    assert_eq!((wins(&mut two).await, wins(&mut one).await), (2, 1));
    drop((one, two));
    assert_eq!(wins(&mut start(&runner, 3).await).await, 3);
}

#[tokio::test]
async fn a_job_that_stops_in_time_leaves_the_others_running() {
    let runner = runner(
        r#"read one; read two; read order grant
        echo '{"grant":'$grant',"say":"stopped","saved":null}'; read three; done_with 2; read never"#,
    );
    let (mut one, mut two) = (start(&runner, 1).await, start(&runner, 2).await);
    one.abandon(PATIENT).await;
    drop(one);
    let _three = start(&runner, 3).await;
    assert_eq!(wins(&mut two).await, 2);
}

#[tokio::test]
async fn a_job_that_does_not_stop_costs_the_process_and_the_next_job_starts_another() {
    let runner = runner(
        r#"echo '{"say":"load","totals":{"busy_seconds":1,"batches":2,"positions":3,"padded_positions":4}}'
        echo '{"grant":1,"say":"working"}'
        while read line; do echo '{"say":"working"}'; done"#,
    );
    let (mut one, mut two) = (start(&runner, 1).await, start(&runner, 2).await);
    one.next_line().await.unwrap();
    one.abandon(Duration::from_millis(50)).await;
    let ended = end(&mut two).await;
    assert_matches!(ended, ChildEnd::LostWithOthers(_));
    let mut three = start(&runner, 3).await;
    assert_ne!(three.runner.pid, two.runner.pid);
    drop((one, two));
    assert_eq!(three.next_line().await, Some(ChildLine::Working));
    assert_eq!(runner.totals().batches, 4);
}

#[tokio::test]
async fn a_crash_is_put_down_to_the_newest_job() {
    let runner = runner("read one; read two; kill -KILL $$");
    let (mut one, mut two) = (start(&runner, 1).await, start(&runner, 2).await);
    let ends = (end(&mut one).await, end(&mut two).await);
    assert_matches!(ends, (ChildEnd::LostWithOthers(_), ChildEnd::Lost(_)));
}

#[tokio::test]
async fn a_job_may_wait_for_the_compiler_before_it_stops() {
    let runner = runner(
        r#"read one; echo '{"say":"compiling"}'; read order; sleep 0.2
        echo '{"grant":1,"say":"stopped","saved":null}'; read never"#,
    );
    let mut job = start(&runner, 1).await;
    assert_eq!(job.next_line().await, Some(ChildLine::Working));
    job.abandon(Duration::from_millis(10)).await;
    assert!(!job.runner.output().is_closed);
}

#[tokio::test]
async fn a_failed_gpu_returns_all_jobs_with_the_drivers_message() {
    let runner = runner(
        r#"read one; read two; echo '{"say":"failed","error":"out of memory","retry":true,"machine":"no-device"}'"#,
    );
    for mut job in [start(&runner, 1).await, start(&runner, 2).await] {
        let end = end(&mut job).await;
        assert_matches!(end, ChildEnd::Machine(MachineFault::NoDevice, why) if why == "out of memory");
    }
}

#[tokio::test]
async fn a_self_test_that_crashes_or_hangs_is_an_error() {
    let error = async |script, silence| {
        let shell = JobProgram::new("/bin/sh", ["-c", script]);
        let runner = WarmRunner::new(&shell, "cuda:0", "kernels".as_ref());
        runner.test(silence).await.unwrap_err().to_string()
    };
    let crashed = error("echo 'no such header' >&2; kill -KILL $$", PATIENT).await;
    assert!(crashed.contains("no such header"), "{crashed}");
    let hung = error("read never", Duration::ZERO).await;
    assert!(hung.contains("did not finish its self-test"), "{hung}");
}
