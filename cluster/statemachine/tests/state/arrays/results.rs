//! Results that are stored as files.

use super::*;

#[test]
fn an_input_names_the_file_of_a_large_result_from_level_10() {
    for (level, expected) in [(9, None), (10, Some(".result.json"))] {
        let mut cluster = Cluster::new();
        let mut script = Script::new();
        script.line("admit n1 voter ; admit n2 worker").unwrap();
        for level in 2..=level {
            script.line(&format!("upgrade {level} n1")).unwrap();
        }
        cluster.state = script.state().clone();
        cluster.open(1, None);
        cluster.open(2, None);
        cluster.upload("", "folder", &[]);
        cluster.submit(task(TaskSetup::default()));
        cluster.submit(task(TaskSetup {
            inputs: vec![TaskInput {
                from: Some(FIRST),
                ..TaskInput::default()
            }],
            ..TaskSetup::default()
        }));
        let granted = cluster.claim(1, 0).remove(0);
        let stand_in = TaskResult::Done(r#"{"$file":".result.json"}"#.to_owned());
        let mut ending = TaskEnding::from(stand_in);
        ending.output = Some(file("folder"));
        cluster.end(&granted, ending);
        let setup = cluster.claim(1, 0).remove(0).grant.spec.setup.unwrap();
        assert_eq!(setup.inputs[0].result_file.as_deref(), expected);
    }
}
