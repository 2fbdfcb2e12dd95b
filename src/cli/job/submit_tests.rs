use clap::Parser;
use riftmesh_api::orders::Order;
use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_statemachine::job::JobSpec;
use riftmesh_statemachine::terms::{JobRequest, Terms};

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: SubmitArgs,
}

const PAYLOAD: &str = r#"{"do":"selfplay","seed":7,"games":16,"simulations":16,"shape":"tiny"}"#;

fn line(args: &[&str]) -> Result<SubmitArgs, String> {
    let args = ["submit"].into_iter().chain(args.iter().copied());
    let parsed = Line::try_parse_from(args);
    parsed
        .map(|line| line.args)
        .map_err(|error| error.to_string())
}

/// Every job setting can be given as an option or as a JSON field, with the same result.
#[test]
fn options_and_fields_mean_the_same() {
    let options = format!(
        "--configuration hex8_2p --payload {PAYLOAD} --priority 200 --key nightly --scope configuration --after j1,j2
        --after-policy any-done --delay 10m --every 1h --slots 2 --device cuda --gpu-memory-mib 4096
        --label quiet,big,quiet --tenant ana --time-limit 45m --attempts 7 --backoff 5s --backoff-max 2m"
    );
    let job_of = |options: &str| {
        line(&Vec::from_iter(options.split_whitespace()))
            .unwrap()
            .job
    };
    let fields = format!(
        r#"{{"configuration":"hex8_2p","payload":{PAYLOAD},"priority":200,"key":"nightly","scope":"configuration",
        "after":["j1","j2"],"after-policy":"any-done","delay":"10m","every":"1h","slots":2,"device":"cuda",
        "gpu-memory-mib":4096,"label":["quiet","big","quiet"],"tenant":"ana","time-limit":"45m","attempts":7,
        "backoff":"5s","backoff-max":"2m"}}"#
    );
    let now = Millis::from_secs(1_000);
    let order_of = |texts| submission(texts, now, false).unwrap();
    let from_options = order_of(vec![job_of(&options)]);
    assert_eq!(order_of(parse_jobs(&fields).unwrap()), from_options);
    let Order::SubmitJobsWith { jobs, .. } = &from_options else {
        panic!("{from_options:?} has no time limit")
    };
    insta::assert_snapshot!(serde_json::to_string_pretty(&jobs[0]).unwrap());
    let older = |text: &str| {
        let memory = text.replace("gpu-memory-mib", "gpu-memory");
        memory.replace("label", "labels")
    };
    let by_older_names = order_of(vec![job_of(&older(&options))]);
    assert_eq!(by_older_names, from_options, "scripts know these names");
    let by_older_names = order_of(parse_jobs(&older(&fields)).unwrap());
    assert_eq!(by_older_names, from_options);
    let plain = line(&["--configuration", "hex8_2p", "--payload", PAYLOAD]).unwrap();
    let plain = order_of(vec![plain.job]);
    let payload = Payload::from_json(PAYLOAD).unwrap();
    let spec = JobSpec::plain(
        payload.kind(),
        "hex8_2p".parse().unwrap(),
        payload.to_json(),
    );
    let request = JobRequest {
        spec,
        terms: Terms::default(),
    };
    let order = Order::SubmitJobs {
        jobs: vec![request],
        give_way: false,
    };
    assert_eq!(plain, order, "every node knows this order");
}

#[test]
fn file_may_be_an_array_or_a_sequence() {
    let job = format!(r#"{{"configuration":"hex8_2p","payload":{PAYLOAD}}}"#);
    let array = parse_jobs(&format!(" [{job},{job}]")).unwrap();
    let lines = parse_jobs(&format!("{job}\n{job}\n")).unwrap();
    assert_eq!(array, lines);
    assert_eq!(array.len(), 2);
}

#[test]
fn errors_name_job_position_and_field() {
    let job = format!(r#"{{"configuration":"hex8_2p","payload":{PAYLOAD}}}"#);
    let of = |file: &str| submission(parse_jobs(file)?, Millis(0), false);
    let with = |more: &str| job.replace("}}", &format!("}},{more}}}"));
    let fails = |file: &str, parts: &[&str]| {
        let error = of(file).unwrap_err();
        for part in parts {
            assert!(error.contains(part), "{part}: {error}");
        }
    };
    let (first, second) = ("job 1: line 1, column ", "job 2: line 1, column ");
    fails("", &["0 jobs; one submission takes 1 to 256"]);
    fails("[]", &["0 jobs; one submission takes 1 to 256"]);
    fails("[{}]", &["job 1 of 1: `payload` is missing"]);
    let file = format!(r#"{job} {{"configuration":"hex8_2p"}}"#);
    fails(&file, &["job 2 of 2: `payload` is missing"]);
    let why = "unknown field `prio`, expected one of";
    fails(&with(r#""prio":1"#), &[first, why]);
    let why = "`delay`: `soon` is invalid: expected a duration";
    fails(&with(r#""delay":"soon""#), &[first, why]);
    let why = "`scope`: unknown variant `world`, expected one of `cluster`";
    fails(&with(r#""scope":"world""#), &[why]);
    let why = "unknown field `gmaes`, expected one of";
    fails(&job.replace("games", "gmaes"), &[why]);
    let why = "`payload`: unknown variant `tinyy`, expected one of `tiny`";
    fails(&job.replace("tiny", "tinyy"), &[why]);
    let games = |value: &str| job.replace(r#""games":16"#, &format!(r#""games":{value}"#));
    let file = format!("[{job},\n {}]", games(r#""16""#));
    let why = r#"`payload`: invalid type: string "16""#;
    fails(&file, &["job 2: line 2, column ", why]);
    let file = format!("{job}\n// the next one\n{job}");
    fails(&file, &["line 2, column 1: JSON has no comments"]);
    let file = job.repeat(SUBMIT_JOBS_MAX + 1);
    fails(&file, &["257 jobs; one submission takes 1 to 256"]);
    let file = format!("{job}{}", with(r#""label":["big memory"]"#));
    let why = "`label`: `big memory` is invalid: a label must be printable ASCII";
    fails(&file, &[second, why]);
    let why = "`tenant`: `a b` is invalid";
    fails(&with(r#""tenant":"a b""#), &[first, why]);
    let file = format!("{job}{}", games("0"));
    fails(&file, &["job 2 of 2: payload: `games` is 0"]);
    let file = job.replace("hex8_2p", "hex9_9p");
    fails(&file, &["job 1 of 1: ", "hex9_9p"]);
    let error = line(&["--configuration", "hex8_2p"]).unwrap_err();
    assert!(error.contains("--payload"));
    let error = line(&["--file", "-", "--priority", "1"]).unwrap_err();
    assert!(error.contains("cannot be used"));
    assert!(line(&["--file", "-"]).is_ok());
}

/// A payload file may have any supported encoding. A file name without `@` is rejected with a hint.
#[test]
fn payloads_come_from_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("payload.json");
    let name = path.display().to_string();
    let of = |payload: &str| {
        let read = line(&["--configuration", "hex8_2p", "--payload", payload]);
        read.map(|args| args.job.payload.unwrap())
    };
    let plain = of(PAYLOAD).unwrap();
    std::fs::write(&path, format!("\u{feff}{PAYLOAD}\r\n")).unwrap();
    assert_eq!(of(&format!("@{name}")), Ok(plain.clone()));
    let wide: Vec<u8> = PAYLOAD.encode_utf16().flat_map(u16::to_be_bytes).collect();
    std::fs::write(&path, [b"\xfe\xff", &wide[..]].concat()).unwrap();
    assert_eq!(of(&format!("@{name}")), Ok(plain));
    let error = of(&name).unwrap_err();
    assert!(error.contains(&format!("write @{name}")), "{error}");
    std::fs::write(&path, "# later\n{}").unwrap();
    let error = of(&format!("@{name}")).unwrap_err();
    assert!(
        error.contains("line 1, column 1: JSON has no comments"),
        "{error}"
    );
}
