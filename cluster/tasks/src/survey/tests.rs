use std::os::unix::fs::symlink;

use super::*;

/// A home folder with files in it.
struct Machine {
    _scratch: tempfile::TempDir,
    home: PathBuf,
}

impl Machine {
    fn with(names: &[&str]) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let machine = Self {
            home: scratch.path().canonicalize().unwrap(),
            _scratch: scratch,
        };
        for name in names {
            machine.write(name, "");
        }
        machine
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.home.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, self.expand(text)).unwrap();
        self.set_mode(name, if name.contains("bin/") { 0o755 } else { 0o644 });
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.home.join(name), Permissions::from_mode(mode)).unwrap();
    }

    fn expand(&self, text: &str) -> String {
        text.replace('~', self.home.to_str().unwrap())
    }

    fn survey(&self, table: &str) -> TaskSurvey {
        let task = toml::from_str(&self.expand(table)).unwrap();
        TaskSurvey::with_home(
            &task,
            &[self.home.join("lab/data")],
            Some(self.home.clone()),
        )
    }

    fn readable<'a>(&self, table: &str, names: &[&'a str]) -> Vec<&'a str> {
        let allowed = self.survey(table).allowed;
        let is_readable = |name: &&str| {
            let mut roots = allowed.read.iter().chain(&allowed.write);
            roots.any(|root| self.home.join(name).starts_with(root))
        };
        names.iter().copied().filter(is_readable).collect()
    }
}

#[test]
fn a_folder_that_was_not_looked_at_stays_closed() {
    let names = ["lab/run.sh", "lab/deep/ana.key"];
    let machine = Machine::with(&names);
    (0..5_000).for_each(|number| machine.write(&format!("lab/{number}.png"), ""));
    let readable = machine.readable("command = ['/bin/sh', '~/lab/run.sh']", &names);
    assert_eq!(readable, names[..1]);
}

#[test]
fn secrets_beside_a_script_stay_closed() {
    let names = [
        "lab/run.sh",
        "lab/lib/util.sh",
        "lab/model.bin",
        "lab/.env",
        "lab/lib/.git/config",
        "lab/private",
        "lab/data/key",
        "lab/nodes/cluster.credential",
        "lab/nodes/voter/riftmesh.node",
        "other/a.sh",
    ];
    let machine = Machine::with(&names);
    machine.set_mode("lab/private", 0o600);
    let readable = machine.readable("command = ['/bin/sh', '~/lab/run.sh']", &names);
    assert_eq!(readable, names[..3]);
}

#[test]
fn of_a_home_folder_only_the_code_is_open() {
    let names = [
        "run.py",
        "util.py",
        "pack/__init__.py",
        "taxes.pdf",
        "letters/a.py",
        ".ssh/id",
    ];
    let readable = Machine::with(&names).readable("command = ['/bin/sh', '~/run.py']", &names);
    assert_eq!(readable, names[..3]);
}

#[test]
fn a_table_opens_all_but_keys_and_what_it_hides() {
    let names = [
        "lab/.env",
        ".ssh/known_hosts",
        ".ssh/id",
        ".config/riftmesh/logins.toml",
        "lab/data/key",
        "diary/a",
    ];
    let table = "command = ['/bin/sh']\nhide = ['~/diary']\n\
        allow-read = ['~', '~/.ssh/known_hosts', '~/lab/data/key']";
    assert_eq!(Machine::with(&names).readable(table, &names), names[..2]);
}

#[test]
fn a_shebang_leads_to_an_environment_its_base_and_its_editable_installs() {
    let names = [
        "base/bin/python",
        "base/lib/python3.11/os.py",
        "flat/a.py",
        "mapped/pack/a.py",
        "mapped/notes",
        "base/token",
    ];
    let machine = Machine::with(&names);
    machine.write("bin/tool", "#!/usr/bin/env -S ~/venv/bin/python -u\n");
    machine.write("venv/bin/pip", "");
    machine.write("venv/lib/python3.11/site-packages/a.pth", "~/flat\n");
    machine.write(
        "venv/lib/python3.11/site-packages/__editable___b_finder.py",
        "MAPPING: dict[str, str] = {'pack': '~/mapped/pack'}\n",
    );
    symlink(
        "../../base/bin/python",
        machine.home.join("venv/bin/python"),
    )
    .unwrap();
    let readable = machine.readable("command = ['~/bin/tool']", &names);
    assert_eq!(readable, names[..4]);
}

#[test]
fn only_code_counts_as_a_change_of_the_program() {
    let machine = Machine::with(&["lab/run.sh", "lab/lib/util.sh", "lab/log"]);
    let survey = machine.survey("command = ['/bin/sh', '~/lab/run.sh']\nwarm = true");
    machine.write("lab/log", "a line");
    assert!(!survey.has_code_changed());
    machine.write("lab/lib/util.sh", "echo new");
    assert!(survey.has_code_changed());
}

#[test]
fn the_modes_of_secrets_are_restored() {
    let machine = Machine::with(&["lab/data/key"]);
    machine.set_mode("lab/data/key", 0o600);
    let modes = machine.survey("command = ['/bin/sh']").secret_modes();
    machine.set_mode("lab/data/key", 0o666);
    assert_eq!(modes.restore().len(), 1);
    let restored = machine.home.join("lab/data/key").metadata().unwrap();
    assert_eq!(restored.mode() & 0o777, 0o600);
}
