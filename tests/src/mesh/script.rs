//! Snapshot tests that record every effect in short scripts with up to three nodes. Update the snapshots with
//! `INSTA_UPDATE=always`.

use riftmesh_base::Millis;
use riftmesh_membership::Input;

use super::world::{World, address};

/// Runs a script, one command a line: `start <node> <generation>`, `kill <node>`, `leave <node>`,
/// `pause <node> <ms>`, `hosts answer`, `run <ms>`, `quiet <ms>` (runs without recording), `view <node>`.
fn run_script(script: &str) -> String {
    let mut world = World::new(1);
    world.record();
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        world.note(&format!("> {line}"));
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        match words[0] {
            "start" => world.start(number(1), number(2), address(number(1))),
            "kill" => world.kill(number(1)),
            "leave" => world.input(number(1), Input::Leave),
            "pause" => world.pause(number(1), Millis(number(2))),
            "hosts" => world.hosts_report_closed_ports = true,
            "run" => world.run(Millis(number(1))),
            "quiet" => {
                let so_far = world.pause_recording();
                world.run(Millis(number(1)));
                world.resume_recording(so_far);
            }
            "view" => view(&mut world, number(1)),
            other => panic!("no command `{other}`"),
        }
    }
    world.pause_recording()
}

fn view(world: &mut World, node: u64) {
    let view = world.agent(node).view(world.now);
    for node in view.nodes.values() {
        let line = format!(
            "         {}#{} {} for {}, {}",
            node.id,
            node.generation,
            node.state,
            view.at.since(node.since),
            node.name()
        );
        world.note(&line);
    }
}

/// The first node keeps trying its seeds until the second one finds it. Both then have each other's metadata.
#[test]
fn two_nodes_meet() {
    insta::assert_snapshot!(run_script(
        "start 1 1
         run 1500
         start 2 1
         run 600
         view 1
         view 2"
    ));
}

/// A killed process on a live host is suspected, found to have a closed port and declared down. Then it restarts.
#[test]
fn crash_is_detected_by_closed_port() {
    insta::assert_snapshot!(run_script(
        "hosts answer
         start 1 1
         start 2 1
         start 3 1
         quiet 10000
         kill 3
         run 6000
         view 1
         start 3 2
         run 400
         view 1"
    ));
}

/// A leaving node notifies the others and then sends nothing more.
#[test]
fn leaving_node_notifies_the_others() {
    insta::assert_snapshot!(run_script(
        "start 1 1
         start 2 1
         start 3 1
         quiet 10000
         leave 3
         run 400
         view 1"
    ));
}
