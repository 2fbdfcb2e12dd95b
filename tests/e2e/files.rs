//! Copies, scrubs, stops and backups, with real nodes that learn.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::command::{Shell, assert_has, stdout};
use crate::machine::{Machine, TRUSTED, WORKER, wait};

/// Returns the JSON that a command prints, whatever its exit code.
fn json(machine: &Machine, line: &str) -> Value {
    serde_json::from_str(&stdout(&machine.output(&format!("{line} --json")))).unwrap()
}

/// One voter, a worker that only stores, and a rental.
struct Site {
    voter: Machine,
    nas: Machine,
    rental: Machine,
}

impl Site {
    fn start() -> Self {
        let voter = Machine::founder("--zone office");
        let store = "--store 1GB --zone cellar --slots 0 --download-limit 50MB/s";
        let site = Self {
            nas: voter.add_worker("nas", store),
            rental: Machine::new(&voter.folder, "rental"),
            voter,
        };
        site.wait("two stores", || {
            (site.voter.ask("/v1/files/risk")?["stores"]
                .as_array()?
                .len()
                == 2)
                .then_some(())
        });
        site
    }

    fn rent(&mut self, options: &str) {
        let options = format!("{WORKER} --slots 1 {options}");
        self.rental.start(&self.voter.address(), &options);
    }

    fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        wait(what, &[&self.voter, &self.nas, &self.rental], poll)
    }

    fn order(&self, line: &str) -> String {
        self.voter.exits(line, 0)
    }

    fn list(&self, path: &str, pointer: &str) -> Vec<String> {
        let list = self.voter.ask(path).unwrap_or_default();
        let values = list
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|item| item.pointer(pointer)?.as_str());
        values.map(str::to_owned).collect()
    }

    /// Returns the hashes of all games and weights.
    fn files(&self) -> Vec<String> {
        [
            self.list("/v1/data/hex8_2p", "/hash"),
            self.list("/v1/models", "/entry/record/hash"),
        ]
        .concat()
    }

    fn wait_for_copies(&self, what: &str, files: &[String]) {
        let is_whole = |machine: &Machine, hash: &String| {
            fs::read(machine.blob(hash))
                .is_ok_and(|bytes| blake3::hash(&bytes).to_hex().as_str() == hash)
        };
        self.wait(what, || {
            files
                .iter()
                .all(|hash| is_whole(&self.voter, hash) && is_whole(&self.nas, hash))
                .then_some(())
        });
    }

    fn champion(&self) -> Option<String> {
        let champion = self.voter.ask("/v1/models/champion")?;
        Some(champion["entry"]["record"]["hash"].as_str()?.to_owned())
    }

    fn problem(&self, code: &str) -> Option<Value> {
        self.voter.problems(code).next()
    }
}

/// One test, because each step needs the games and networks of the first.
#[test]
fn what_was_learned_survives_its_machines() {
    let mut site = Site::start();
    site.rent("");
    site.wait("a champion", || site.champion());
    site.order("learn pause hex8_2p");
    let retired = site.order("node retire rental --reason done --within 1s");
    assert!(retired.contains("is retired"), "{retired}");
    site.rental.kill();
    let files = site.files();
    site.wait_for_copies("two copies of everything", &files);
    assert_has(
        &site.order("data risk --without cellar"),
        "nothing would be lost without cellar",
    );
    let risk = site.voter.exits("data risk --without cellar,v", 1);
    assert_has(&risk, "rows in the training window");

    repairs_damage(&site, &files);
    let backups = site.voter.folder.join("backups");
    backs_up(&site, &backups, &files);
    names_a_loss_that_a_backup_mends(&site, &backups, &files);
    restores(&mut site, &files);
}

fn repairs_damage(site: &Site, files: &[String]) {
    for (at, hash) in files.iter().enumerate() {
        let path = [&site.voter, &site.nas][at % 2].blob(hash);
        let mut bytes = fs::read(&path).unwrap();
        bytes[40] ^= 1;
        match at % 3 {
            2 => fs::remove_file(path).unwrap(),
            _ => fs::write(path, bytes).unwrap(),
        }
    }
    let scrubs = [&site.voter, &site.nas].map(|machine| json(machine, "data scrub"));
    assert!(
        scrubs
            .iter()
            .any(|scrub| scrub["answer"]["damaged"].as_u64() > Some(0)),
        "{scrubs:?}"
    );
    site.wait_for_copies("all repairs", files);
    site.order("data scrub");
}

fn backs_up(site: &Site, backups: &Path, files: &[String]) {
    let create = || json(&site.voter, "backup create backups --games");
    let prune = || json(&site.voter, "backup prune backups --keep 1");
    let (first, second) = (create(), create());
    assert!(
        first["is_complete"] == true && first["copied"].as_u64() > Some(files.len() as u64),
        "{first}"
    );
    assert_eq!(
        (&second["copied"], &second["files"]),
        (&1.into(), &first["files"]),
        "only the state is new"
    );
    let pruned = prune();
    assert_eq!(
        (&pruned["deleted"][0], &pruned["deleted_files"]),
        (&first["backup"], &1.into())
    );
    let plain = json(&site.voter, "backup create backups --without-games");
    let pruned = prune();
    assert_eq!(
        pruned["kept"],
        serde_json::json!([second["backup"], plain["backup"]]),
        "the games stay"
    );
    // The restore below is to choose the backup with games.
    let plain = plain["backup"].as_str().unwrap();
    fs::remove_file(backups.join(format!("backups/{plain}.json"))).unwrap();
    let drill = "backup verify backups --drill --credential credential";
    let drill = site.voter.folder.exits(drill, 0);
    assert!(drill.contains("of 2 games against random play"), "{drill}");

    let damaged = backups.join("files").join(&files[0][..2]).join(&files[0]);
    fs::write(&damaged, "cut short").unwrap();
    assert_has(&site.voter.exits("backup verify backups", 1), "is damaged");
    assert_eq!(create()["copied"], 2);
    site.voter.refuses("backup create v", 1, "has other files");

    site.order("config set health.backup-age 1s");
    site.wait("backup-old", || site.problem("backup-old"));
    site.order("config set health.backup-age 1h");
}

fn names_a_loss_that_a_backup_mends(site: &Site, backups: &Path, files: &[String]) {
    for hash in files {
        for machine in [&site.voter, &site.nas] {
            fs::remove_file(machine.blob(hash)).unwrap();
        }
    }
    let lost = site.wait("data-lost", || {
        site.problem("data-lost")
            .filter(|lost| lost["severity"] == "critical")
    });
    assert_has(lost["summary"].as_str().unwrap(), "the champion");
    // A new backup must name what only the folder still has, or pruning would delete it.
    site.order(&format!("backup create {}", backups.display()));
    let manifests = fs::read_dir(backups.join("backups")).unwrap();
    let newest = manifests.map(|entry| entry.unwrap().path()).max().unwrap();
    let newest = fs::read_to_string(newest).unwrap();
    assert!(files.iter().all(|hash| newest.contains(hash)), "{newest}");
    for hash in files {
        fs::copy(
            backups.join("files").join(&hash[..2]).join(hash),
            site.voter.dir.join("copy"),
        )
        .unwrap();
        fs::rename(site.voter.dir.join("copy"), site.voter.blob(hash)).unwrap();
    }
    site.wait_for_copies("the files of the backup", files);
    site.wait("its end", || {
        site.problem("data-lost").is_none().then_some(())
    });
}

fn restores(site: &mut Site, files: &[String]) {
    let (models, champion) = (
        site.list("/v1/models", "/entry/record/hash"),
        site.champion(),
    );
    for machine in [&mut site.voter, &mut site.nas, &mut site.rental] {
        machine.kill();
        fs::remove_dir_all(machine.dir.join("data")).unwrap();
    }
    let seed = site.voter.address();
    site.order(&format!(
        "backup restore backups --dir v/data --listen {seed}"
    ));
    site.voter.start(&seed, TRUSTED);
    site.wait("the same files", || (site.files() == files).then_some(()));
    assert_eq!(site.champion(), champion);
    site.rent("");
    site.order("learn resume hex8_2p");
    let parents = site.wait("a new network", || {
        let is_new = site.list("/v1/models", "/entry/record/hash").len() > models.len();
        is_new.then(|| site.list("/v1/models", "/entry/record/parent"))
    });
    assert!(
        models.contains(&parents[0]),
        "training goes on from a restored network"
    );
    site.order("status");
}

#[test]
fn a_stopping_worker_saves_its_games_and_an_idle_one_leaves() {
    let mut site = Site::start();
    site.order("learn pause hex8_2p");
    let payload = r#"{"do":"selfplay","seed":1,"games":100000,"simulations":2,"shape":"tiny"}"#;
    let job = site.order(&format!(
        "job submit --configuration hex8_2p --payload {payload}"
    ));
    let job = format!(
        "/v1/jobs/{}",
        job.split_whitespace()
            .find(|word| word.starts_with('j'))
            .unwrap()
    );
    let mut saved = 0;
    site.rent("");
    for way in ["SIGTERM", "drain"] {
        let games = || site.voter.ask(&job)?["progress"][0].as_u64();
        let played = site.wait("more games", || games().filter(|games| *games > saved));
        if way == "drain" {
            site.order("node drain rental --within 25s --wait 2m");
            site.rental.kill();
        } else {
            site.rental.terminate();
            assert!(site.rental.wait_for_exit().success());
        }
        fs::remove_dir_all(site.rental.dir.join("data")).unwrap();
        site.rent("");
        saved = site.wait("another machine goes on from the checkpoint", || {
            let log = site.rental.log();
            let line = log
                .lines()
                .rfind(|line| line.contains("resuming the job"))?;
            let from = line.rsplit(' ').next()?.parse().ok();
            from.filter(|from| *from >= played)
        });
        assert_eq!(site.voter.ask(&job).unwrap()["losses"], 0, "{way}");
    }
    site.rental.kill();
    site.order(&format!("job cancel {}", job.rsplit('/').next().unwrap()));
    site.rent("--leave-when-idle 1s");
    assert_eq!(site.rental.wait_for_exit().code(), Some(5));
}
